package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/deadlines"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A restore and a revert discard the group's state, so the leader saves it first. That file has every acknowledged
// command that the entry discards, because:
//
//   - The leader refuses new commands until it has proposed the entry.
//   - It captures the state only when all earlier commands have been answered.
//   - It proposes the entry only in the term in which it began, so no other leader has taken commands in between.

// The names of the files have the number of the state's last command, and its position.
const (
	beforeRestoreName = "before-restore-%d-%d.backup"
	beforeRevertName  = "before-revert-%d-%d.backup"
)

var errSaving = engine.ErrBusy.Because("the group is saving its state before a restore or a revert: retry after a pause")

// A commandGate lets one discard at a time keep commands out of the log.
type commandGate struct {
	turn     chan struct{} // has room for one
	isClosed atomic.Bool
}

func (c *commandGate) close(ctx context.Context) error {
	select {
	case c.turn <- struct{}{}:
		c.isClosed.Store(true)
		return nil
	case <-ctx.Done():
		return engine.ErrDeadline.Because("another restore or revert is still saving the group's state; nothing was changed")
	}
}

func (c *commandGate) open() {
	c.isClosed.Store(false)
	<-c.turn
}

// A discard commits the entry of a restore or a revert, on the leader.
type discard struct {
	entry      codec.Restore
	name       string // the format of the file's name
	acceptLoss bool
	// check may refuse the entry. It is called before the save, when the replica has executed all that the entry would discard.
	check func() error
	// checkSaved may give the saved file up, and checkUnsaved may refuse the entry despite acceptLoss. Each may be nil.
	checkSaved   func() error
	checkUnsaved func(why string) error
}

// discarded is the result of a discard. A group without a command has neither a path nor a reason.
type discarded struct {
	begins   service.Token // of the new history
	path     string
	number   uint64 // of the file's last command
	notSaved string // why there is no file
}

func (d discard) commit(ctx context.Context, g *Group) (out discarded, _ error) {
	if err := g.proposer.canPropose(ctx); err != nil {
		return out, err
	}
	if err := g.proposer.gate.close(ctx); err != nil {
		return out, err
	}
	out, err := d.prepare(ctx, g)
	if err != nil {
		g.proposer.gate.open()
	} else {
		var receipt service.Receipt
		receipt, err = notify.Await(service.Command{Data: d.entry.Encode()}, func(cs []service.Command, done func(int, service.Receipt, error)) {
			g.proposer.submit(ctx, engine.KindControl, cs, map[int]error{}, done)
			g.proposer.gate.open() // later commands follow the entry, and wait while it loads
		})
		out.begins = receipt.Token
	}
	switch {
	case out.path == "":
	case err == nil:
		pruneKept(g.a.dataDir, d.name, keptMax)
	case engine.HappenedOf(err) == engine.No:
		_ = g.a.dataDir.FS.Remove(out.path) // or else pruneKept does
		return discarded{}, err
	}
	return out, err
}

// prepare saves the state. After a nil error the entry must be proposed at once.
func (d discard) prepare(ctx context.Context, g *Group) (out discarded, _ error) {
	defer g.KeepLeading()() // a slow capture would otherwise end the term
	began := g.consensus.status()
	// Half of the caller's time is left for the entry, whose reason may be that the state machine cannot write its state.
	saving, cancel := context.WithTimeout(ctx, deadlines.WithinHalf(ctx, 24*time.Hour))
	defer cancel()
	unsaved := g.proposer.settle(saving)
	if err := d.check(); err != nil {
		return out, err
	}
	if unsaved == nil && hasExecuted(g.a.shared) {
		out, unsaved = d.save(saving, g)
	}
	if now := g.consensus.status(); now.Role != engine.RoleLeader || now.Term != began.Term {
		return out, NotLeader(now)
	}
	if err := g.proposer.canPropose(ctx); err != nil || unsaved == nil {
		return out, err
	}
	out.notSaved = engine.AsError(unsaved).Message
	if !d.acceptLoss {
		return out, engine.ErrConflict.Because("the present state of group %q cannot be saved first (%s); nothing was changed. "+
			"To discard it without a copy, add --i-accept-loss (API: accept_loss)", g.cfg.Identity.Name, out.notSaved)
	}
	if d.checkUnsaved != nil {
		if err := d.checkUnsaved(out.notSaved); err != nil {
			return out, err
		}
	}
	g.a.log.Warn("the state that a restore or a revert discards is not kept", "err", unsaved)
	return out, nil
}

// settle returns when this replica has executed the log so far, and no command waits for its answer. The gate must be closed.
func (p *proposer) settle(ctx context.Context) error {
	for { // a command that has just passed the gate may follow the first tick
		if _, err := p.control(ctx, codec.Tick(0)); err != nil || !p.pending.HasCommands() {
			return err
		}
	}
}

// hasExecuted reports whether the group has data: it has executed a command or a restore.
func hasExecuted(s *shared) bool {
	_, number, _, _ := s.progress.Get()
	return number > 0
}

// save gives each file a name of its own, because a tick has come since the last one.
func (d discard) save(ctx context.Context, g *Group) (none discarded, _ error) {
	if err := cmp.Or(checkHasDisk(g.a.shared), checkWritesState(g.a.shared)); err != nil {
		return none, err
	}
	file, err := g.a.staged.Temp(staging.KeptState)
	if err != nil {
		return none, err
	}
	defer file.Remove()
	saved, err := backupUnlessStalled(ctx, g, statefile.Within(ctx, file))
	if err != nil {
		return none, file.Blame(err)
	}
	if d.checkSaved != nil {
		if err := d.checkSaved(); err != nil {
			return none, err
		}
	}
	path := g.a.dataDir.Path(fmt.Sprintf(d.name, saved.Number, saved.Position))
	if err := file.KeepAs(path); err != nil {
		return none, err
	}
	pruneKept(g.a.dataDir, d.name, keptMax+1) // attempts with an unknown outcome leave their files
	g.a.log.Info("the state that a restore or a revert discards is kept", "file", path)
	return discarded{path: path, number: saved.Number}, nil
}

func checkHasDisk(s *shared) error {
	if s.cfg.Dir == "" || s.source.volatile() {
		return errors.New("the group keeps nothing on disk")
	}
	return nil
}

func checkWritesState(s *shared) error {
	if s.snapshotsFail() { // another try could crash the leader's state machine
		return errors.New("the state machine cannot write its state")
	}
	return nil
}

const backupStallMax = time.Minute

var errBackupStalled = fmt.Errorf("the state machine has written nothing of its state for %s", backupStallMax)

// backupUnlessStalled is the leader's [Group.Backup] for a state machine that may hang. A large state may take any time.
// It borrows no state from a follower, whose progress it could not see.
func backupUnlessStalled(ctx context.Context, g *Group, w io.Writer) (service.SnapshotReport, error) {
	if err := g.barrier.awaitReadIndex(ctx); err != nil {
		return service.SnapshotReport{}, err
	}
	watched, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var report service.SnapshotReport
	var mayWrite atomic.Bool // claimed by the backup before it uses w, or by the caller when it leaves
	mayWrite.Store(true)
	capture := func(write captureFunc) error {
		stall := time.AfterFunc(backupStallMax, func() { cancel(errBackupStalled) })
		defer stall.Stop()
		err := g.a.captures.withState(watched, forOwnBackup, func(ctx context.Context, pw *statefile.PayloadWriter, at engine.Position) error {
			pw.Machine = stallSnapshot{pw.Machine, stall}
			return write(ctx, pw, at)
		})
		if !mayWrite.Swap(false) || watched.Err() != nil {
			return context.Cause(watched)
		}
		return err
	}
	done := make(chan error, 1)
	go func() { // a snapshot that hangs ends only with its state machine
		var err error
		report, err = g.a.archiveOf(w, staging.Backup, false, capture)
		done <- err
	}()
	select {
	case err := <-done:
		return report, err
	case <-watched.Done():
	}
	if mayWrite.Swap(false) {
		return service.SnapshotReport{}, context.Cause(watched)
	}
	err := <-done
	return report, err
}

// stallSnapshot restarts a timer with each write.
type stallSnapshot struct {
	fsm.Snapshot
	timer *time.Timer
}

func (s stallSnapshot) WriteTo(w io.Writer) (int64, error) {
	return s.Snapshot.WriteTo(stallWriter{w, s.timer})
}

type stallWriter struct {
	w     io.Writer
	timer *time.Timer
}

func (s stallWriter) Write(b []byte) (int, error) {
	s.timer.Reset(backupStallMax)
	return s.w.Write(b)
}
