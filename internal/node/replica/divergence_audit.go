package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/storage"
)

// A replay by another build may give other results than those that were acknowledged. digests.Audit finds that out,
// and this file acts on it. A replica whose history a new build has rewritten behaves like a quarantined one, but
// writes nothing about it to the log. Its snapshot and log stay as they were, so the former build repairs it.

// buildsFile has a digests.Record. Old data has none.
const buildsFile = "builds.json"

// audit is the applier's digests.Audit, with what is on the disk. That of a Playback has never begun, and does nothing.
type audit struct {
	digests.Audit
	saved     digests.Record
	begun     bool
	endAtOpen engine.Position // the end of the log when this replica opened
}

func (s *shared) loadAudit() audit {
	var r digests.Record
	if err := storage.ReadJSON(s.dataDir.FS, s.dataDir.Path(buildsFile), &r); err != nil {
		if r = (digests.Record{}); !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("cannot read which build has run this replica's log: the present one counts as that", "err", err)
		}
	}
	s.buildOrigin.Store(&r.Origin)
	return audit{Audit: digests.Audit{Record: r}, saved: r, endAtOpen: s.source.status().Last}
}

// buildOrigin says which builds have computed this replica's state. The applier publishes it, and never modifies it.
type buildOrigin struct{ atomic.Pointer[digests.Origin] }

func (o *buildOrigin) get() digests.Origin { return *cmp.Or(o.Load(), &digests.Origin{}) }

// discardRewrittenData is called before a state machine starts. A durable one would go on from the state that was rewritten.
func (dv *divergenceDetector) discardRewrittenData() error {
	if !dv.audit.Found.Rewrites() {
		return nil
	}
	dv.discardOutputs()
	dv.handle.On(life.DataRewritten)
	return dv.launcher.Dirs.RemoveAll(instance.MachinePrefix)
}

// beginAudit is called when a state machine has loaded a state, which may have come from another replica.
func (dv *divergenceDetector) beginAudit(snapshot engine.Position, foreign bool) error {
	if dv.audit.Found.Rewrites() {
		if dv.machineStoredTo != 0 {
			return fmt.Errorf("another build has rewritten the data that machine %q keeps outside its directory, and no snapshot can replace it: delete that data", dv.opened.Name)
		}
		dv.handle.On(life.DataReplaced)
	}
	ds := &dv.st.digests
	dv.audit.begun = true
	dv.audit.Begin(digests.Start{
		Number: dv.st.number, Epoch: ds.Epoch, Marked: ds.Marked, Foreign: foreign, End: max(dv.audit.endAtOpen, dv.progress.Position()),
		Snapshot: snapshot, StoredTo: dv.machineStoredTo,
	})
	return nil
}

// auditBuild is called before a state machine serves. In a replayed upgrade, the replica may have served already.
func (dv *divergenceDetector) auditBuild() {
	if !dv.audit.begun {
		return
	}
	dv.audit.Meet(digests.Machine{Name: dv.st.active.Name, Build: fsmhandle.BuildOf(&dv.opened)}, dv.st.active.Since)
	if dv.audit.Holds() {
		dv.handle.On(life.MetNewProgram)
	}
	if o := dv.audit.Origin; o.Kept && dv.at < o.FormerTo {
		dv.snapshots.schedule.Urge(o.FormerTo) // see former_build.go
	}
	dv.publishAudit()
}

// concludeAudit is called when the applier has executed all that it knows to be committed. It reports whether the audit
// has ended now.
func (dv *divergenceDetector) concludeAudit() bool {
	hasEnded := dv.audit.OnProbation() && dv.machine != nil && dv.audit.Conclude(dv.at, dv.source.status().Last, dv.opened.Capabilities.Digest)
	if hasEnded {
		dv.publishAudit()
	}
	return hasEnded
}

// isBuildInDoubt reports whether a new build is being audited, or its audit has a finding.
func (dv *divergenceDetector) isBuildInDoubt() bool {
	return dv.audit.OnProbation() || dv.audit.Found != nil
}

// voidAudit is called at an entry that makes this replica's state the group's.
func (dv *divergenceDetector) voidAudit(at engine.Position) {
	dv.audit.Void(at)
	dv.publishAudit()
}

// publishAudit publishes and saves the audit's record, if that has changed.
func (dv *divergenceDetector) publishAudit() {
	found := dv.audit.Found
	if found != dv.life().Replay() {
		dv.handle.SetReplay(found)
		dv.logReplay(found)
		dv.changed()
	}
	if dv.audit.Equal(dv.audit.saved) {
		return
	}
	// One attempt for each change: the next replay finds the same again.
	dv.audit.saved = dv.audit.Record
	dv.buildOrigin.Store(new(dv.audit.Origin))
	if err := storage.WriteJSON(dv.dataDir.FS, dv.dataDir.Path(buildsFile), dv.audit.Record); err != nil {
		dv.log.Warn("cannot save which build runs this replica's log", "err", err)
	}
}

func (dv *divergenceDetector) logReplay(found *service.Replay) {
	next := "see 'diarchy group status " + dv.cfg.Identity.Name + "'"
	switch {
	case found.Rewrites():
		dv.log.Error("this replica does not serve", "because", found.String(), "next", next)
	case found.HasDiffered():
		dv.log.Warn("this replica's past has changed", "because", found.String(), "next", next)
	case found != nil:
		dv.log.Info("another build runs this replica", "because", found.String())
	}
}

// Accept, called on the leader, ends the problems that the replicas' replays have found (see service.Service.Accept). It
// returns the members that it has quarantined, which the caller must rebuild: replicas replay from different
// snapshots, so even those with the same new build may have different states.
func (g *Group) Accept(ctx context.Context) (rebuild []engine.NodeID, err error) {
	s, l := g.leaderLoop.current()
	if l == nil {
		return nil, NotLeader(s)
	}
	v, err := l.freshSurvey(ctx)
	if err != nil {
		return nil, err
	}
	members := v.members()
	plan, err := health.Accept(g.cfg.Identity.Name, g.cfg.Self, members)
	if err != nil {
		return nil, err
	}
	if !plan.Imposes {
		return nil, g.proposer.proposeForEach(ctx, codec.ControlReadmit, plan.Reporting...)
	}
	for _, m := range members {
		if m.Node != g.cfg.Self {
			rebuild = append(rebuild, m.Node)
		}
	}
	if len(rebuild) > 0 {
		if err := l.trySnapshot(ctx); err != nil && !errors.Is(err, engine.ErrUnsupported) {
			return nil, engine.ErrConflict.Because("the other replicas could not be given the leader's state: %s; put the former build back; nothing was changed", engine.AsError(err).Message)
		}
	}
	if err := l.imposeState(ctx, rebuild); err != nil {
		return nil, err
	}
	// Without this snapshot, the next build would replay the commands that were rewritten, and not be compared.
	switch _, err := g.a.takeSnapshot(ctx, forOwnSnapshot); {
	case errors.Is(err, engine.ErrUnsupported): // then all have replayed the whole log, and none can be rebuilt
		return nil, g.proposer.proposeForEach(ctx, codec.ControlReadmit, rebuild...)
	case err != nil:
		g.cfg.Logger.Warn("no snapshot was taken of the accepted state", "err", err)
	}
	return rebuild, nil
}

// imposeState makes this replica's state the group's. The others are quarantined first, so two states never serve.
func (l *leader) imposeState(ctx context.Context, others []engine.NodeID) error {
	p := &l.group.proposer
	if err := p.proposeForEach(ctx, codec.ControlQuarantine, others...); err != nil {
		return err
	}
	if _, err := p.control(ctx, (&digests.Comparison{Restart: true}).Encode()); err != nil {
		return err
	}
	return p.proposeForEach(ctx, codec.ControlReadmit, l.cfg.Self)
}

// proposeForEach commits one entry for each node. Its body is the node's id.
func (p *proposer) proposeForEach(ctx context.Context, kind codec.Control, nodes ...engine.NodeID) error {
	for _, id := range nodes {
		if _, err := p.control(ctx, append([]byte{byte(kind)}, id...)); err != nil {
			return err
		}
	}
	return nil
}
