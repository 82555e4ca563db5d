package supervisor

import (
	"cmp"
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Writes to a file that was deleted, replaced or unmounted succeed, and a restart does not find them. So the node checks
// in the background that its files still have their names. A replica whose files are gone loses its engine, and so neither
// votes nor acknowledges. But it is not closed, and never reopened: its state machine may have the last copy of the state,
// and still serves stale reads and backups. It ends when an operator replaces it, or stops the node.

const (
	checkFilesEvery = time.Second
	// The number of replicas that a round checks on average, at most. A replica is active if it has committed
	// something since its last check.
	activeChecksPerRound = 256
	idleChecksPerRound   = 32
)

// lastCheck is used only by CheckFiles.
type lastCheck struct {
	round     int
	committed engine.Position
}

// isCheckDue spreads the checks of so many replicas over as many rounds as their budget needs.
func isCheckDue(roundsAgo, replicas, perRound int) bool { return roundsAgo*perRound >= replicas }

// CheckFiles stops the replicas whose files are gone, until ctx ends.
func (sup *Supervisor) CheckFiles(ctx context.Context) {
	for round := 1; sup.cfg.Dir.Presence.IsWatched() && notify.Sleep(ctx, checkFilesEvery); round++ {
		resources.AwaitDisk(ctx, func() { sup.checkFilesOnce(round) })
	}
}

func (sup *Supervisor) checkFilesOnce(round int) {
	isAllGone := sup.cfg.Dir.Presence.Check() != nil
	sup.cfg.SharedLog.CheckFiles()
	var active, idle []*Replica
	for _, r := range sup.All().ByID {
		switch g := r.Live(); {
		case g == nil || r.FilesGone() != nil:
		case g.Files().Committed() != r.lastCheck.committed:
			active = append(active, r)
		default:
			idle = append(idle, r)
		}
	}
	check := func(replicas []*Replica, perRound int) {
		for _, r := range replicas {
			if g := r.Live(); g != nil && (isAllGone || isCheckDue(round-r.lastCheck.round, len(replicas), perRound)) {
				r.lastCheck = lastCheck{round, g.Files().Committed()}
				r.checkFiles(g)
			}
		}
	}
	check(active, activeChecksPerRound)
	check(idle, idleChecksPerRound)
}

// checkFiles tells the replica's loop if the files of its open group are gone.
func (r *Replica) checkFiles(g *replica.Group) {
	err := r.cfg.Dir.Presence.CheckReplica(r.GroupID)
	if err == nil {
		err = g.Files().Check()
	}
	if err != nil && r.Live() == g { // the node itself moves and removes the files of a closed replica
		r.gone.CompareAndSwap(nil, &err)
		notify.Poke(r.goneFound)
	}
}

// FilesGone returns nil unless the replica's files are known to be gone.
func (r *Replica) FilesGone() error {
	if err := r.gone.Load(); err != nil {
		return cmp.Or(r.cfg.Dir.Presence.Gone(), *err) // the deletion may have been under way
	}
	return nil
}

// holdIfFilesGone is called before a failed group is closed, because the failure may be the first sign of the loss. If the
// files are gone, it stops the engine, and returns true once the replica is stopping.
func (r *Replica) holdIfFilesGone(g *replica.Group) bool {
	if r.FilesGone() == nil && r.cfg.Dir.Presence.IsWatched() {
		resources.AwaitDisk(r.lifetime, func() { r.checkFiles(g) })
	}
	err := r.FilesGone()
	if err == nil {
		return false
	}
	r.cfg.Log.Error("replica has stopped, and keeps its state in memory: see 'diarchy explain files-gone' before you restart this node",
		"group", r.Info().Name, "err", err)
	g.Files().Abandon(r.lifetime)
	r.cfg.Changed.Raise()
	<-r.lifetime.Done()
	return true
}
