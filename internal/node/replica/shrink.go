package replica

import (
	"context"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A durable machine's files keep the room of deleted data. To free it, a replica takes a snapshot and loads it on a spare
// machine, while its own runs on. Then it starts its machine again on the spare's directory. That machine finds files that
// lack the newest commands, as after a power cut, and executes those from the log. DESIGN.md says why this is safe.

// Shrink builds the machine's files anew (see service.Service.Shrink). It returns when the machine has caught up.
func (g *Group) Shrink(ctx context.Context) (rep service.ShrinkReport, err error) {
	ctx, cancel := g.a.whileOpen(ctx)
	defer cancel()
	if err := g.a.checkShrinkable(); err != nil {
		return rep, err
	}
	err = g.a.captures.withState(ctx, forShrinking, func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		if _, err := g.a.storeSnapshot(ctx, w, at); err != nil {
			return err
		}
		job := g.a.launcher.Begin(ctx, budget.Shrink)
		defer job.End() // its directory has the new files before the exchange, and the old ones after it
		dir, err := g.a.loadSpare(job, at, w.Host)
		if err != nil {
			return fmt.Errorf("build the new files: %w; the replica keeps its old ones", job.Blame(err))
		}
		rep.BytesAfter = g.a.dataDir.BytesIn(dir)
		if err := g.makeWayForRestart(ctx); err != nil {
			return err
		}
		// The wait ignores ctx, because the directory must not be removed while the applier may still take it.
		return g.a.startAnew(context.WithoutCancel(ctx), func(a *applier) error {
			rep.BytesBefore = a.dataDir.BytesIn(a.machineDir)
			return a.exchangeFiles(dir, &w.Info)
		})
	})
	if err != nil {
		return service.ShrinkReport{}, err
	}
	return rep, g.awaitRebuilt(ctx)
}

// makeWayForRestart hands leadership over, so that clients do not wait for the next machine. It comes last, because
// a group whose leader has a place would soon hand it back. If no other replica can take over, they do wait.
func (g *Group) makeWayForRestart(ctx context.Context) error {
	if s := g.consensus.status(); s.Role != engine.RoleLeader || s.Membership.Voters() < 2 || !g.CanTransfer() {
		return nil
	}
	if err := g.Transfer(ctx, ""); err != nil && g.consensus.status().Role == engine.RoleLeader {
		return engine.ErrConflict.Because("the replica leads, and could not hand over, so it keeps its files: %s", err)
	}
	return nil
}

// checkShrinkable refuses a machine whose files somebody else needs, or may need as evidence.
func (s *shared) checkShrinkable() error {
	switch opened, _ := s.handle.OpenedAs(); {
	case !s.life().IsSound() || s.life().MustStandAside():
		return engine.ErrConflict.Because("the replica's machine does not serve: see 'diarchy group status %s'", s.cfg.Identity.Name)
	case !opened.Capabilities.Durable:
		return engine.ErrUnsupported.Because("the machine %q keeps its state in memory, and has no file to shrink", opened.Name)
	case s.stateVerdict().Standing(s.cfg.Self).Damaged:
		return engine.ErrConflict.Because("the replica's file is damaged: see 'diarchy group rebuild'")
	case s.upgrading.Load() != nil || s.kept.Load().isUnfinished():
		return engine.ErrConflict.Because("the group is being upgraded: retry afterwards")
	}
	return nil
}

// loadSpare fills a directory of the job from the snapshot at a position.
func (s *shared) loadSpare(job *instance.Job, at engine.Position, host []byte) (dir string, _ error) {
	newest, r, err := s.source.openSnapshot()
	if err != nil {
		return "", err
	}
	defer r.Close()
	if newest != at {
		return "", engine.ErrConflict.Because("the replica has got another snapshot meanwhile")
	}
	p, err := statefile.OpenPayload(r)
	if err != nil {
		return "", err
	}
	defer p.Close()
	in, err := job.Start(instance.Spec{Version: p.Info.Active.Name})
	if err != nil {
		return "", err
	}
	if err := in.Load(job.Context(), &p.Info, p, host); err != nil {
		return "", err
	}
	return in.Dir, in.Stop()
}

// exchangeFiles closes the machine, and gives the next one a directory that has the described state. The old files get
// that directory's name.
func (a *applier) exchangeFiles(dir string, loaded *statefile.Info) error {
	if err := a.checkShrinkable(); err != nil {
		return err
	}
	if a.st.active != loaded.Active || a.st.history != loaded.History || !slices.Equal(a.st.skippedAt, loaded.SkippedAt) {
		return engine.ErrConflict.Because("an upgrade, a restore or a skip has come in between, so the replica keeps its files")
	}
	a.closeMachine(toShrink, nil)
	_, err := a.launcher.Dirs.Pass(dir, a.st.active, func() error { return a.dataDir.FS.Rename(a.machineDir, dir) })
	return err
}
