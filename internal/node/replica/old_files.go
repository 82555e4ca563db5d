package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/machine/reuse"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// oldFiles are the files of a durable state machine, which a load is about to replace. This type collects the facts for
// budget.Replacement, which decides whether they are deleted first. "Why old files may go first" in DESIGN.md has the argument.
type oldFiles struct {
	replica *shared
	dir     string
	bytes   int64
	// through is the position that the snapshot and the log must reach to reproduce them. It is 0 if they are of no use.
	through engine.Position
	// buildDoubt is nil if the next state machine is of the build that has run the log.
	buildDoubt error
	// othersBytes is the space that the node's other replicas need for their loads. It is set by announce.
	othersBytes int64
}

// oldFilesOf describes the files of the applier's present or last state machine. A Playback has none that matter.
func oldFilesOf(a *applier, through engine.Position) oldFiles {
	f := oldFiles{replica: a.shared, dir: a.machineDir, through: through}
	if a.machineDir != "" && !a.isPlayback() {
		f.bytes = a.dataDir.BytesIn(a.machineDir)
	}
	runs := digests.Machine{Name: a.st.active.Name, Build: fsmhandle.BuildOf(&a.opened)}
	switch {
	case !slices.ContainsFunc(a.divergence.audit.Machines, func(m digests.Machine) bool { return m.Name == runs.Name && m != runs }):
	case a.opened.Name == "":
		f.buildDoubt = errors.New("the state machine does not open, so its build is unknown")
	default:
		f.buildDoubt = errOtherBuild
	}
	return f
}

// announce tells the node's other replicas of the load, until end is called. Several that each saw the same free space
// would fill the disk together, fail together, and try again together.
func (f *oldFiles) announce() (end func()) {
	f.othersBytes, end = f.replica.launcher.Budget.BeginReplacement(f.bytes)
	return end
}

// place decides where a state of so many bytes is loaded. The error is set for budget.Nowhere, and says what to do.
// The snapshot and the log are read only if the result depends on them.
func (f oldFiles) place(ctx context.Context, newBytes int64) (budget.Placement, error) {
	r := budget.Replacement{Disk: f.replica.launcher.Budget.Disk(), OldBytes: f.bytes, NewBytes: newBytes, Old: budget.Superseded}
	r.Disk.Free = max(0, r.Disk.Free-f.othersBytes)
	if r.Placement() == budget.Beside {
		return budget.Beside, nil
	}
	var doubt error
	r.Old, doubt = f.standing(ctx)
	if p := r.Placement(); p != budget.Nowhere {
		return p, nil
	}
	return budget.Nowhere, fmt.Errorf("%s: add space", whyNowhere(r, doubt))
}

// whyNowhere takes the reason why the old files are irreplaceable, or nil.
func whyNowhere(r budget.Replacement, doubt error) string {
	need := fmt.Sprintf("the state needs about %.1f MiB of disk, and %.1f MiB are free", float64(r.NewBytes)/(1<<20), float64(r.Disk.Free)/(1<<20))
	if doubt == nil {
		return need + ", so it does not fit even in place of the present files"
	}
	return fmt.Sprintf("%s. The present files cannot be deleted first, because %v", need, doubt)
}

var (
	errLogInMemory = errors.New("the group keeps its log in memory")
	errOtherBuild  = errors.New("another build has written them, and this one has stored no snapshot since")
)

// standing returns the reason with budget.Irreplaceable.
func (f oldFiles) standing(ctx context.Context) (budget.Standing, error) {
	s := f.replica
	if s.source.volatile() {
		return budget.Irreplaceable, errLogInMemory
	}
	snapshot, _, err := verifySnapshot(ctx, s.source)
	switch {
	case err != nil:
		return budget.Irreplaceable, f.noteUnreadable(ctx, "snapshot", err)
	case snapshot > f.through:
		return budget.Superseded, nil
	case f.buildDoubt != nil:
		return budget.Irreplaceable, f.buildDoubt
	case s.buildOrigin.get().NeedsFormerBuild(snapshot):
		return budget.Irreplaceable, errOtherBuild
	}
	next, err := s.source.scan(snapshot+1, func(e *engine.Entry) bool { return e.Position <= f.through && ctx.Err() == nil })
	if err = errors.Join(err, ctx.Err()); err != nil {
		return budget.Irreplaceable, f.noteUnreadable(ctx, "log", err)
	}
	s.reloadSpace.unreadable.Store(nil)
	if next <= f.through {
		return budget.Irreplaceable, fmt.Errorf("they are at position %d, and the replica's committed log ends before %d", f.through, next)
	}
	return budget.Reproducible, nil
}

// noteUnreadable returns the reason for standing, and keeps it for the status.
func (f oldFiles) noteUnreadable(ctx context.Context, what string, cause error) error {
	err := fmt.Errorf("the replica's %s cannot be read (%w)", what, cause)
	if _, isCompacted := errors.AsType[*engine.CompactedError](cause); ctx.Err() == nil && !isCompacted { // a snapshot may have come meanwhile
		f.replica.reloadSpace.unreadable.Store(&unreadablePast{f.replica.source.status().Snapshot, err})
	}
	return err
}

// verifySnapshot reads the newest snapshot to its end. It returns zeros if the log begins with the group.
func verifySnapshot(ctx context.Context, source logSource) (at engine.Position, stateBytes int64, _ error) {
	at, r, err := source.openSnapshot()
	if errors.Is(err, engine.ErrNoSnapshot) {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, err
	}
	defer r.Close()
	stateBytes, err = statefile.MeasurePayload(ctx, r)
	return at, stateBytes, err
}

// mustGoFirst reports whether the newest snapshot is loaded in place of the files. If it fits nowhere, it is tried
// beside them all the same, because its size is an estimate.
func (f oldFiles) mustGoFirst(ctx context.Context) bool {
	if !f.mayMatter() {
		return false
	}
	var newBytes int64
	if f.replica.source.status().Snapshot > f.through { // otherwise the replay leads to the same files again
		_, newBytes, _ = verifySnapshot(ctx, f.replica.source) // standing finds the same error
	}
	p, _ := f.place(ctx, newBytes)
	return p == budget.InPlace
}

// makeWayForSnapshot is called when an opened state machine is about to load the newest snapshot. It leaves the applier with
// an empty one if the files must go first.
func (f oldFiles) makeWayForSnapshot(a *applier) error {
	if !f.mustGoFirst(a.ctx) {
		return nil
	}
	a.closeMachine(toMakeWay, nil)
	if err := f.discard(); err != nil {
		return err
	}
	return a.open(reuse.Restores)
}

// makeWayForBackup gives the applier a fresh state machine for a committed restore. That of a revert gets another directory anyway.
func (f oldFiles) makeWayForBackup(a *applier, r codec.Restore) error {
	a.closeMachine(toRestore, nil)
	if r.Machine == "" && a.opened.Capabilities.Durable {
		if err := f.discardForPayload(a.ctx, r.Hash); err != nil {
			return err
		}
	}
	return a.open(reuse.Restores)
}

// discardForPayload deletes the files if a staged payload is to be loaded in their place.
func (f oldFiles) discardForPayload(ctx context.Context, hash [32]byte) error {
	if !f.mayMatter() {
		return nil
	}
	payload, err := f.replica.staged.Open(hash)
	if err != nil {
		return err
	}
	defer payload.Close()
	newBytes, err := statefile.MeasurePayload(ctx, payload)
	if err != nil {
		return nil // the load fails in the same way, and the files stay
	}
	p, why := f.place(ctx, newBytes)
	if why != nil {
		f.replica.log.Warn("the backup may not fit", "why", why)
	}
	if p != budget.InPlace {
		return nil
	}
	return f.discard()
}

// mayMatter reports whether the files are worth deleting, and on a disk of a known size.
func (f oldFiles) mayMatter() bool {
	return f.bytes > emptyFilesBytesMax && f.replica.launcher.Budget.Disk().Size > 0
}

// emptyFilesBytesMax is more than a new state machine creates.
const emptyFilesBytesMax = 1 << 20

// discard deletes the files of a closed state machine.
func (f oldFiles) discard() error {
	f.replica.log.Warn("the disk has no space for two copies of the state, so the replica deletes its old files first", "bytes", f.bytes)
	return f.replica.launcher.Dirs.Discard(f.dir)
}
