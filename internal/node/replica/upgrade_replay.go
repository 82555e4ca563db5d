package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/export"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/node/replica/internal/trial"
)

// The last resort for a state machine that gives no state is an upgrade like any other, with another source of the state: a
// Playback, in which the fixed state machine takes over at the last snapshot, and executes the log since.
//
// Each replica has its last snapshot at another position, and the fixed state machine may give other results in between.
// So the entry names the newest of them, and a replica with an older one lets its old state machine go on to there.
//
// Only the state machine's state is replaced. The applier has executed the log up to the upgrade on the old state machine,
// and does so in every replay. So the results in sessions, the events and the digests stay those that the clients have
// seen.

// ReplayBase, called on the leader, returns the position of the newest snapshot that a member is known to have.
// It refuses unless a member's state machine has failed to write its state: no other reason justifies rewriting history.
func (g *Group) ReplayBase(ctx context.Context) (engine.Position, error) {
	s := g.consensus.status()
	var asking sync.WaitGroup
	for _, m := range s.Membership.Members {
		if m.ID != g.cfg.Self && g.cfg.AskPeer != nil {
			asking.Go(func() { g.cfg.AskPeer(ctx, m.ID) })
		}
	}
	asking.Wait()
	newest, failing := s.Snapshot, g.a.snapshotsFail()
	for _, m := range s.Membership.Members {
		if p, ok := g.cfg.peer(m.ID); ok {
			newest, failing = max(newest, p.Snapshot), failing || p.Machine.SnapshotFailure != nil
		}
	}
	if !failing {
		return 0, engine.ErrConflict.Because("--replay is the last resort for a machine that cannot write its state, and this one has not failed to: upgrade without it; nothing was changed")
	}
	return newest, nil
}

// past implements logSource. It takes the newest state that will do.
func (c *consensus) past(ctx context.Context, after, through engine.Position) (*Export, func(), error) {
	for _, open := range []export.OpenState{c.openSnapshot, c.openOldestSnapshot, export.EmptyState} {
		at, snapshot, err := open()
		if errors.Is(err, engine.ErrNoSnapshot) {
			continue
		} else if err != nil {
			return nil, nil, fmt.Errorf("open snapshot: %w", err)
		}
		if snapshot != nil {
			defer snapshot.Close()
		}
		if at > after {
			continue
		}
		x, release, err := c.exportFrom(ctx, at, snapshot, through)
		if _, gone := errors.AsType[*engine.CompactedError](err); !gone {
			return x, release, err
		}
	}
	return nil, nil, fmt.Errorf("the replay begins after position %d, and here the entries up to it %s", after, health.NotCovered)
}

func (c *consensus) exportFrom(ctx context.Context, at engine.Position, snapshot io.Reader, through engine.Position) (x *Export, release func(), err error) {
	file, err := c.shared.staged.Temp(staging.Backup) // unlike an export, it cannot wait until the log has stopped filling the disk
	if err != nil {
		return nil, nil, err
	}
	if _, err = c.exporter.Write(ctx, at, through, snapshot, file); err == nil {
		x, err = OpenExport(ctx, file)
	}
	if err != nil {
		defer file.Remove()
		return nil, nil, file.Blame(err)
	}
	x.end = through
	return x, file.Remove, nil
}

// A fixedReplay makes the state with which a candidate that replays takes over.
type fixedReplay struct {
	replica *shared
	job     *instance.Job // whose budget covers the playbacks
	to      codec.Successor
	name    string // the old state machine's own
	through engine.Position
	// If "compares" is true, the old state machine executes the log beside the fixed one. The replay then fails at
	// a result that differs and is not accepted, unless it only shows those in its report.
	compares, onlyShows bool
	report              service.TrialReport
}

// capture is a stateSource. It returns ErrInvalid if the fixed state machine is at fault.
func (r *fixedReplay) capture(ctx context.Context, f captureFunc) error {
	x, release, err := r.replica.source.past(ctx, r.to.After, r.through)
	if err != nil {
		return r.failure(ctx, err)
	}
	defer release()
	fixed, err := r.play(ctx, x, x.first == r.to.After)
	if err != nil {
		return r.failure(ctx, err)
	}
	defer fixed.close()
	if err := r.run(ctx, x, fixed); err != nil {
		return r.failure(ctx, err)
	}
	w, at, err := fixed.a.snapshots.capture(ctx, false)
	if err != nil {
		return r.failure(ctx, fmt.Errorf("on %s too, %w", r.to.Machine, err))
	}
	w.Info.MachineName = r.name // without a snapshot, nothing has compared the names yet
	return f(ctx, w, at)
}

func (r *fixedReplay) failure(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return engine.ErrDeadline.Because("the replay on %s has not ended in time; nothing was changed: %v", r.to.Machine, ctx.Err())
	}
	return engine.ErrInvalid.Because("in the replay of the log, %s", err)
}

func (r *fixedReplay) run(ctx context.Context, x *Export, fixed *replayer) error {
	if err := fixed.skipTo(r.to.After); err != nil {
		return err
	}
	if !fixed.isMended {
		fixed.isMended = true
		if err := fixed.a.switchMachine(poison.Decision{Machine: r.to.Machine, At: r.to.After, Seed: fixed.a.st.active.Seed}); err != nil {
			return err
		}
	}
	if !r.compares {
		return fixed.skipTo(r.through)
	}
	old, err := r.play(ctx, x, false)
	if err != nil {
		return err
	}
	defer old.close()
	for err = old.skipTo(r.to.After); err == nil && old.hasUpTo(r.through); {
		if err = cmp.Or(old.step(r.through), fixed.step(r.through)); err == nil {
			r.compare(old.answers, fixed.answers)
		}
		if err == nil && old.a.st.number != fixed.a.st.number {
			return fmt.Errorf("only one version is over the quota for a command with an idempotency key, so they disagree on whether its repeat is executed, near command %d", old.a.st.number)
		}
	}
	if first := r.report.FirstDiffering; err == nil && !r.onlyShows && first != 0 && (r.to.AcceptFrom == 0 || first < r.to.AcceptFrom) {
		return fmt.Errorf("answers differ from those that clients have got, %d in all. The earliest is that to %s. If you can live with this, add --accept-from %d",
			r.report.Differing, r.report.Differences[0], first)
	}
	return err
}

// compare gets the results of the same entries. A state machine without ticks has none for a tick.
func (r *fixedReplay) compare(old, fixed []answer) {
	for i := range max(len(old), len(fixed)) {
		var was, is answer
		if i < len(old) {
			was = old[i]
		}
		if i < len(fixed) {
			is = fixed[i]
		}
		what := was
		if i >= len(old) {
			what = is
		}
		if !what.isTick {
			r.report.Commands++
		}
		if err := script.Same("the new version", is.result, "the old one", was.result); err != nil {
			r.report.FirstDiffering = cmp.Or(r.report.FirstDiffering, what.entry.Index)
			trial.AddDifference(&r.report, what.String(), err)
		}
	}
}

// A replayer is a Playback of the replica's own log, on the replica's state machines.
type replayer struct {
	*Playback
	export    *Export
	removeDir func()
	isMended  bool     // the fixed state machine stands for every state machine that is started from now on
	answers   []answer // of the last step
}

// An answer is what came of a command, or of the tick before it.
type answer struct {
	entry  fsm.Entry
	isTick bool
	result fsm.Result
}

func (a answer) String() string {
	if a.isTick {
		return service.CommandOrTick(a.entry.Index, true)
	}
	return script.ShownCommand(a.entry)
}

func (r *fixedReplay) play(ctx context.Context, x *Export, isMended bool) (*replayer, error) {
	s := r.replica
	dir, removeDir, err := r.job.TempDir()
	if err != nil {
		return nil, err
	}
	p := &replayer{export: x, removeDir: removeDir, isMended: isMended}
	p.Playback, err = x.Play(ctx, PlaybackConfig{Dir: s.dataDir.OSPath(dir), Machines: func(name string) (fsm.Factory, error) {
		return func(ctx context.Context) (fsm.Machine, error) {
			m, runs := &replayedMachine{in: p}, name
			if p.isMended {
				runs, m.handover = r.to.Machine, &fsm.Handover{DropFields: r.to.DropFields}
			} else if name == s.cfg.MachineName {
				runs = ""
			}
			var err error
			m.Machine, err = s.launcher.NewUnlimited(ctx, runs)
			return m, err
		}, nil
	}})
	if err != nil {
		p.removeDir()
		return nil, err
	}
	return p, nil
}

func (p *replayer) close() {
	p.Close()
	p.removeDir()
}

// hasUpTo reports whether an entry is left at or before a position, or an error for the method "step".
func (p *replayer) hasUpTo(to engine.Position) bool {
	return p.nextErr != io.EOF && (p.nextErr != nil || p.next.Position <= to)
}

func (p *replayer) skipTo(to engine.Position) (err error) {
	for err == nil && p.hasUpTo(to) {
		err = p.step(to)
	}
	return err
}

// replayedCommandsMax limits a step, whose results are in memory twice.
const replayedCommandsMax = 32

// step applies one control entry or some commands, at most up to a position.
func (p *replayer) step(to engine.Position) (err error) {
	p.answers = nil
	if err := cmp.Or(p.a.ctx.Err(), p.nextErr); err != nil {
		return err
	}
	switch kind, _ := codec.ControlOf(&p.next); {
	case kind == codec.ControlUpgrade && p.isMended:
		if i := slices.IndexFunc(p.export.actives, func(m statefile.ActiveMachine) bool { return m.Since == p.next.Position }); i >= 0 {
			p.a.st.active.Seed = p.export.actives[i].Seed
		}
		p.readNext()
	case (kind.Restores() || kind == codec.ControlSeed) && p.isMended: // it must be refused exactly if the group has refused it
		p.a.st.active.Name = p.export.activeAt(p.next.Position)
		_, err = p.Next()
	case p.next.Kind == engine.KindControl:
		_, err = p.Next()
	default:
		err = p.nextCommands(func(taken int) bool { return taken < replayedCommandsMax && p.next.Position <= to })
	}
	return err
}

// A replayedMachine tells its replayer its results.
type replayedMachine struct {
	fsm.Machine
	in       *replayer
	handover *fsm.Handover // nil for an old state machine
}

func (m *replayedMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := m.Machine.Apply(ctx, b, results); err != nil {
		return err
	}
	for i, result := range script.Copied(results) {
		if len(b.Entries) > 0 {
			m.in.answers = append(m.in.answers, answer{entry: b.Entries[i], result: result})
		} else {
			m.in.answers = append(m.in.answers, answer{entry: fsm.Entry{Index: m.in.a.st.number + 1}, isTick: true, result: fsm.Result{Out: result.Out}})
		}
	}
	return nil
}

// SetLimits implements fsm.Limited.
func (m *replayedMachine) SetLimits(commandBytes, resultBytes int) {
	if limited, ok := m.Machine.(fsm.Limited); ok {
		limited.SetLimits(commandBytes, resultBytes)
	}
}

func (m *replayedMachine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if m.handover != nil {
		ctx = fsm.WithHandover(ctx, *m.handover)
	}
	return m.Machine.Restore(ctx, info, r)
}
