package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// An Export is a file of Group.Export that was read to its end, and is whole.
type Export struct {
	Group string
	// SnapshotReport has the field Export set.
	service.SnapshotReport
	// Machines are the machines that the group has run during the export, in their order, as in GroupSpec.
	Machines []string

	file io.ReaderAt
	// ahead has the entries for which an applier looks ahead: decisions, and the outcomes of upgrades.
	ahead []engine.Entry
	// first is the position of the state, and end the last position to play. Later entries are only for looking ahead.
	first, end engine.Position
	// actives has the machine of the state, and each that has taken over since. Only those of upgrades have their seeds.
	actives []statefile.ActiveMachine
}

// OpenExport checks a file. It returns a *DamagedError if the file is damaged or cut short.
func OpenExport(ctx context.Context, file io.ReaderAt) (*Export, error) {
	x := &Export{file: file}
	r, err := x.read()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	x.Group, x.SnapshotReport, x.first = r.Head.Group, r.Head.SnapshotReport, r.Head.First
	if x.end = x.Position; x.Export.Unexecuted {
		x.end = r.Head.Last
	}
	var upgrades []engine.Entry
	for ctx.Err() == nil {
		e, err := r.Next()
		if err == io.EOF {
			x.findMachines(&r.Head, upgrades)
			return x, nil
		} else if err != nil {
			return nil, err
		}
		if kind, _ := codec.ControlOf(&e); kind == codec.ControlUpgrade || kind == codec.ControlRevert {
			upgrades = append(upgrades, e)
		} else if codec.IsLookedAheadFor(&e) {
			x.ahead = append(x.ahead, e)
		}
	}
	return nil, ctx.Err()
}

func (x *Export) read() (*statefile.ExportReader, error) {
	return statefile.OpenExport(io.NewSectionReader(x.file, 0, math.MaxInt64))
}

// activeAt returns the statefile.ActiveMachine.Name that the group had when it reached a position.
func (x *Export) activeAt(at engine.Position) (name string) {
	for _, m := range x.actives {
		if m.Since < at {
			name = m.Name
		}
	}
	return name
}

// findMachines sets the fields Machines and "actives". It gets the entries of upgrades and reverts.
func (x *Export) findMachines(head *statefile.ExportHead, upgrades []engine.Entry) {
	var guard poison.Guard
	for i := range x.ahead {
		if kind, d := codec.ControlOf(&x.ahead[i]); kind == codec.ControlDecision {
			_ = guard.Record(poison.ReadDecision(&d), x.ahead[i].Position) // a refused one is not recorded
		}
	}
	changes := map[engine.Position]string{}
	for at, d := range guard.Decisions() {
		changes[at] = d.Machine
	}
	reverts, seeds := map[engine.Position]codec.Restore{}, map[engine.Position]fsm.Seed{}
	for i := range upgrades {
		switch kind, d := codec.ControlOf(&upgrades[i]); {
		case kind == codec.ControlUpgrade:
			d.Uvarint()
			to := d.Successor()
			changes[upgrades[i].Position], seeds[upgrades[i].Position] = to.Machine, to.Seed
		case !guard.Decisions()[upgrades[i].Position].Restore: // otherwise the group has skipped it
			reverts[upgrades[i].Position] = d.Restore(kind)
		}
	}
	active := head.Active
	x.Machines = []string{cmp.Or(active, head.FirstMachine)}
	x.actives = []statefile.ActiveMachine{{Name: active}}
	positions := slices.AppendSeq(slices.Collect(maps.Keys(changes)), maps.Keys(reverts))
	slices.Sort(positions)
	for _, at := range slices.Compact(positions) {
		outcome := outcomeCommit
		if r, ok := reverts[at]; ok && *r.TriedOn == active && cmp.Or(changes[at], active) == active {
			changes[at] = r.Machine
		} else if guard.Decisions()[at].Machine != changes[at] {
			outcome = outcomePending
		}
		if changes[at] == "" || changes[at] == active || at <= head.First || at > x.end {
			continue
		}
		if outcome == outcomePending {
			outcome, _ = (&outcomeScanner{log: recordedLog{of: x}, upgrade: at, next: at + 1}).scan() // fails only if it is pending
		}
		switch outcome {
		case outcomeCommit:
			active, x.Machines = changes[at], append(x.Machines, changes[at])
			x.actives = append(x.actives, statefile.ActiveMachine{Name: active, Since: at, Seed: seeds[at]})
		case outcomePending:
			return
		}
	}
}

// PlaybackConfig configures a Playback.
type PlaybackConfig struct {
	// Dir is an empty directory for the data of machines, and for backups. "" keeps them in memory.
	Dir string
	// Machines returns what stands for one of Export.Machines.
	Machines func(name string) (fsm.Factory, error)
	// Unskipped is the number of a command that is executed even if the group has skipped it.
	Unskipped uint64
	// TempBudget limits the temporary files in Dir. nil limits nothing.
	TempBudget *TempBudget
}

// A Playback is a replica without an engine, whose log is an Export. It has the applier of any other, so
// its machine gets what the group's machines got. But the caller moves it on, an entry at a time, and
// each call of Apply has one command or tick. It is not safe for concurrent use.
type Playback struct {
	a       *applier
	file    *statefile.ExportReader
	end     engine.Position
	unwatch func() bool

	next    engine.Entry
	nextErr error
	// agreed and differs are the results of the method Agreement.
	agreed, differs uint64
}

// Play starts a machine with the export's first state. The playback fails once ctx has ended.
func (x *Export) Play(ctx context.Context, c PlaybackConfig) (*Playback, error) {
	file, err := x.read()
	if err != nil {
		return nil, err
	}
	head := &file.Head
	cfg := &GroupConfig{
		Identity: engine.GroupIdentity{ID: head.GroupID, Incarnation: head.Incarnation, Name: head.Group},
		Limits:   head.Limits, FirstQuota: head.FirstQuota, CreatedLevel: head.CreatedLevel, MachineName: head.FirstMachine, Machines: c.Machines,
		Recreated: head.Recreated, Queues: QueueLimits{TailBytes: 1}, Snapshots: SnapshotPolicy{BytesPerSec: math.MaxInt64},
	}
	cfg.Machine = func(ctx context.Context) (fsm.Machine, error) { // only if it is needed: it may be long gone
		factory, err := c.Machines(head.FirstMachine)
		if err != nil {
			return nil, err
		}
		return factory(ctx)
	}
	cfg.WithDefaults()
	dir := dataDirOf(&GroupConfig{Dir: c.Dir}) // without cfg.Dir, an upgrade keeps no backup
	staged, err := staging.New(dir.FS, dir.Path(stagedDir), c.TempBudget)
	if err != nil {
		file.Close()
		return nil, err
	}
	a := assembleApplier(newShared(cfg, drawOrigin(), dir, staged, func() {}))
	a.source, a.captures.borrower, a.crashes.store = recordedLog{file, x}, alone{}, noSkipStore{}
	p := &Playback{a: a, file: file, end: x.end, unwatch: context.AfterFunc(ctx, a.cancel)}
	if a.at, err = a.restoreNewest(service.Room{}); err == nil {
		err = a.st.sessions.Check()
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	a.st.digests.Points = nil // they are the group's own
	for i := range x.ahead {
		if kind, d := codec.ControlOf(&x.ahead[i]); kind == codec.ControlDecision {
			if s := poison.ReadDecision(&d); s.Tick || s.Machine != "" || s.Number != c.Unskipped {
				a.crashes.readDecisionEntry(&x.ahead[i])
			}
		}
	}
	p.readNext()
	return p, nil
}

func (p *Playback) readNext() {
	if p.next, p.nextErr = p.file.Next(); p.nextErr == nil && p.next.Position > p.end {
		p.nextErr = io.EOF
	}
}

// Now returns the number of the last command, and the group's time.
func (p *Playback) Now() (number uint64, time int64) { return p.a.st.number, p.a.st.time }

// NextTime returns the time of the next entry, and 0 if there is none.
func (p *Playback) NextTime() int64 {
	var h codec.Header
	if _, err := codec.DecodeEntry(p.next.Data, &h); err != nil || p.nextErr != nil {
		return 0
	}
	return h.Time
}

// Next applies the next entry, which calls Apply at most once. It returns io.EOF if there is none. The note
// says what else has happened, and is mostly "". After any other error, only Close may be called.
func (p *Playback) Next() (note string, err error) {
	if err := cmp.Or(p.a.ctx.Err(), p.nextErr); err != nil {
		return "", err
	}
	a, at := p.a, p.next.Position
	var unstaged error // it does not matter if the group has refused the restore
	if hash, restores := codec.RestoredBy(&p.next); restores {
		unstaged = a.staged.PutPayload(a.ctx, p.file.Payload(), hash, nil)
		defer a.staged.Remove(hash)
	}
	number, history, active, judged := a.st.number, a.st.history, a.st.active, a.st.digests.Judged
	switch err := a.applyBatch([]engine.Entry{p.next}, at); {
	case errors.Is(err, errNoOutcome):
		p.nextErr = io.EOF
		return "", io.EOF
	case err != nil && unstaged != nil:
		return "", fmt.Errorf("the backup that is restored after command %d is not in the export, or cannot be unpacked here: %w", number, unstaged)
	case err != nil:
		return "", err
	}
	active.Seed = a.st.active.Seed // the first seed is no change of the machine
	switch st := &a.st; {
	case st.history != history && st.active != active:
		note = fmt.Sprintf("the group returns to machine %s and its state, and the numbers go on after %d", st.active.Name, st.number)
	case st.history != history:
		note = fmt.Sprintf("a backup is restored, and the numbers go on after %d", st.number)
	case st.active != active:
		note = "the group changes to machine " + st.active.Name
	case a.crashes.guard.Decisions()[at].Restore:
		note = "the group has skipped " + a.crashes.guard.Decisions()[at].What()
	case slices.Contains(st.skippedAt, uint64(at)):
		note = "the group has skipped " + service.CommandOrTick(max(number+1, st.number), st.number == number)
	case st.number > number+1 && p.next.Kind == engine.KindControl:
		note = fmt.Sprintf("the group is recovered, and the numbers go on after %d", st.number)
	case st.digests.Judged != judged:
		p.compareDigests()
	}
	p.readNext()
	return note, nil
}

// nextCommands is Next for a command and those that follow it, in one batch. The function gets how many are in the
// batch, and reports whether the next entry may join them.
func (p *Playback) nextCommands(joins func(taken int) bool) error {
	batch, bytes := []engine.Entry{p.next}, len(p.next.Data)
	for p.readNext(); p.nextErr == nil && p.next.Kind != engine.KindControl && bytes < batchBytesMax && joins(len(batch)); p.readNext() {
		batch, bytes = append(batch, p.next), bytes+len(p.next.Data)
	}
	return p.a.applyBatch(batch, batch[len(batch)-1].Position)
}

// compareDigests is called after an entry with the digests of the group's replicas.
func (p *Playback) compareDigests() {
	ds := &p.a.st.digests
	switch own, ok := ds.DigestAt(ds.Judged); {
	case !ok || ds.Right == 0 || p.differs != 0:
	case own == ds.Right:
		p.agreed = ds.Judged
	default:
		p.differs = ds.Judged
	}
}

// Agreement compares the machine's results and state with the digests that a majority of the group had. It
// returns the last command after which they were the same, and the first after which they were not, or 0.
func (p *Playback) Agreement() (agreed, differs uint64) { return p.agreed, p.differs }

// Backup writes the present state as Group.Backup does.
func (p *Playback) Backup(w io.Writer) (service.SnapshotReport, error) { return p.backup(w, nil) }

func (p *Playback) backup(w io.Writer, played *service.PlayReport) (service.SnapshotReport, error) {
	return p.a.archiveWith(played, w, staging.Backup, false, func(write captureFunc) error {
		state, at, err := p.a.snapshots.capture(p.a.ctx, false)
		if err != nil {
			return err
		}
		return write(p.a.ctx, state, at)
	})
}

// Close closes the machine. The caller removes PlaybackConfig.Dir.
func (p *Playback) Close() {
	p.unwatch()
	p.a.cancel()
	p.a.closeMachine(atClose, nil)
	p.a.closing.Wait()
	p.file.Close()
}
