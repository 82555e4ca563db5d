package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// If no node has the memory for a second state, one follower tries a backup in place of its own. It stands aside meanwhile
// (aside.go), so it goes on storing and voting, and afterwards starts from its snapshot and log as after a crash.

// TryStaged, called on a follower, returns nil if the named machine has loaded a payload when it was staged here. With "suspend",
// a replica that lacked the memory for that closes its own machine for the trial, and returns when that runs again. The caller
// must make sure that the group can do without it.
//
// ErrInvalid means that the machine cannot load the payload, and ErrNoRoom that it does not fit even alone. Any
// other error says nothing about the payload.
func (g *Group) TryStaged(ctx context.Context, hash [32]byte, machine string, suspend bool) error {
	ctx, cancel := g.a.whileOpen(ctx)
	defer cancel()
	last, isStaged := g.a.staged.LastTrial(hash)
	switch {
	case !isStaged || cmp.Or(last.Machine, g.cfg.MachineName) != cmp.Or(machine, g.cfg.MachineName):
		return engine.ErrConflict.Because("the backup is not staged here for that machine")
	case last.Skipped == nil:
		return nil
	case !suspend || !budget.LacksMemory(last.Skipped):
		return engine.ErrConflict.Because("%s", last.Skipped)
	}
	f, err := g.a.staged.OpenWhole(hash)
	if err != nil {
		return engine.ErrConflict.Because("%s", err)
	}
	defer f.Close()
	p, err := statefile.OpenPayload(f)
	if err != nil {
		return engine.ErrConflict.Because("%s", err)
	}
	defer p.Close()
	resume, err := suspendMachine(ctx, g)
	if err != nil {
		return err
	}
	defer resume()
	switch err := g.a.tryLoad(ctx, budget.SuspendedTrial, instance.Spec{Version: last.Machine}, p); {
	case budget.LacksMemory(err):
		return errBackupTooLarge(err)
	case err != nil && ctx.Err() != nil, budget.IsShortage(err), errors.Is(err, errNotStarted):
		return engine.ErrConflict.Because("the trial has not come to its end: %s", err)
	default:
		return refusedBackup(err)
	}
}

// suspendMachine returns when the memory of the replica's machine is free. The function starts the next one, and waits for it.
func suspendMachine(ctx context.Context, g *Group) (resume func(), _ error) {
	hold, err := g.a.captures.reserve(ctx, forSuspension) // a capture keeps the state in memory. This also excludes a second suspension
	if err != nil {
		return nil, err
	}
	if !maySuspend(g) {
		hold.Release()
		return nil, engine.ErrConflict.Because("the replica cannot close its machine now")
	}
	g.a.log.Info("the machine is suspended, to try a backup in its place")
	g.aside.set(g.a.shared, &g.aside.byTrial, true)
	resume = func() {
		budget.CollectGarbage()
		g.aside.set(g.a.shared, &g.aside.byTrial, false)
		hold.Release()
		// A machine that does not return is reported in the replica's status, like any other.
		_ = g.awaitChange(ctx, func() bool { return g.StandsAside() || !g.Status().Machine.Aside })
	}
	err = g.a.startAnew(ctx, func(a *applier) error {
		if a.life().MustStandAside() { // the caller may have given up
			a.standAside()
		}
		return nil
	})
	if err != nil {
		resume()
		return nil, err
	}
	budget.CollectGarbage()
	return resume, nil
}

// maySuspend reports whether closing the machine frees memory, and the next one can be expected to run. A node
// that is short of memory would not let it start again.
func maySuspend(g *Group) bool {
	opened, _ := g.a.handle.OpenedAs()
	isIdleFollower := g.consensus.status().Role != engine.RoleLeader && g.a.upgrading.Load() == nil
	canReturn := g.a.life().IsSound() && !g.StandsAside() && !g.cfg.shortOf(service.Memory)()
	return isIdleFollower && canReturn && g.CanStandAside() && !opened.Capabilities.Durable
}
