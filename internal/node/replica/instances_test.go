package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A budgetRig counts a replica's state machines, and can make trouble while a temporary one is opened.
type budgetRig struct {
	*rig
	memory, disk atomic.Int64 // free
	open         atomic.Int64
	trouble      atomic.Pointer[func()] // for the next machine
	archive, log []byte
}

const plenty = 1 << 30

type countedMachine struct {
	fsm.Machine
	rig *budgetRig
}

func (m countedMachine) Open(ctx context.Context) (fsm.Opened, error) {
	if trouble := m.rig.trouble.Swap(nil); trouble != nil {
		(*trouble)()
		if !notify.Sleep(ctx, time.Second) {
			return fsm.Opened{}, ctx.Err()
		}
	}
	o, err := m.Machine.Open(ctx)
	o.Commands = func(context.Context, uint64, int) ([][]byte, error) { return [][]byte{num(1)}, nil }
	return o, err
}

func (m countedMachine) Close() error {
	m.rig.open.Add(-1)
	return m.Machine.Close()
}

func newBudgetRig(t *testing.T, machine func(name string) fsm.Machine) *budgetRig {
	b := new(budgetRig)
	gauge := func(free *atomic.Int64) budget.Gauge {
		free.Store(plenty)
		return func() service.Room { return service.Room{Size: plenty, Free: free.Load(), Reserve: plenty / 4} }
	}
	b.rig = newRig(t, func(r *rig) {
		r.cfg.ClusterLevel = func() int { return level.Max }
		r.cfg.MachineBudget = budget.New("n1", gauge(&b.memory), gauge(&b.disk))
		r.cfg.Machines = func(name string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				b.open.Add(1)
				return countedMachine{machine(name), b}, nil
			}, nil
		}
		r.cfg.Machine, _ = r.cfg.Machines("")
	})
	b.mustAdd(1, service.Session{})
	var archive bytes.Buffer
	_, err := b.g.Backup(t.Context(), &archive)
	b.must(err)
	b.archive = archive.Bytes()
	b.log, _ = b.export()
	return b
}

// expectOnlyOwn checks that nothing is left but the replica's own machine, and that this serves.
func (b *budgetRig) expectOnlyOwn() {
	b.t.Helper()
	time.Sleep(time.Minute)
	b.expectMachineDirs(instance.PrefixOf(statefile.ActiveMachine{Since: b.g.Status().Machine.UpgradedAt}))
	if n, m := b.open.Load(), b.g.Status().Machine; n != 1 || m.State != "running" {
		b.t.Errorf("%d machines are open, and the replica's is %s", n, m.State)
	}
}

func inMemorySum(string) fsm.Machine { return &sumMachine{shared: newSumShared()} }
func onDiskSum(string) fsm.Machine   { return &diskSum{diskSums: new(diskSums), factor: 1} }

// offeringSum offers its files to the next version.
type offeringSum struct{ fsm.Machine }

func (m offeringSum) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.TakeOver = func(context.Context, fsm.TakeOverRequest) (bool, error) { return false, nil }
	return o, err
}

func tryWith(o service.UpgradeOptions) func(context.Context, *budgetRig) error {
	return func(ctx context.Context, b *budgetRig) error {
		_, _, err := Trial{Machine: "next", CompareFields: true, UpgradeOptions: o}.Run(ctx, b.g)
		return err
	}
}

// purposeCases reach each purpose as its callers do. "short" is the error in a shortage.
var purposeCases = []struct {
	name    string
	purpose budget.Purpose
	machine func(string) fsm.Machine
	short   error
	run     func(context.Context, *budgetRig) error
}{
	{"examples", budget.Examples, inMemorySum, errLeftOut, func(_ context.Context, b *budgetRig) error {
		if commands, _ := b.g.inspector.MakeExamples(""); commands == nil {
			return errLeftOut
		}
		return nil
	}},
	{"backup", budget.BackupTest, onDiskSum, engine.ErrNoRoom, func(ctx context.Context, b *budgetRig) error {
		failure, err := b.g.TryBackup(ctx, bytes.NewReader(b.archive))
		if failure != "" {
			b.t.Errorf("the backup is blamed: %s", failure)
		}
		return err
	}},
	{"restore", budget.RestoreTrial, onDiskSum, errLeftOut, func(ctx context.Context, b *budgetRig) error {
		_, rep, err := b.g.StageRestore(ctx, bytes.NewReader(b.archive))
		if err == nil && rep.NotTried != "" {
			return errLeftOut
		}
		return err
	}},
	{"suspended", budget.SuspendedTrial, inMemorySum, errLeftOut, func(ctx context.Context, b *budgetRig) error {
		trouble := b.trouble.Swap(new(func() { b.memory.Store(0) }))
		hash := b.stagedFrom(b.archive)
		b.memory.Store(plenty)
		b.engine.Lead(false)
		b.trouble.Store(trouble)
		err := b.g.TryStaged(ctx, hash, "", true)
		if errors.Is(err, engine.ErrNoRoom) && b.memory.Load() == 0 || errors.Is(err, engine.ErrConflict) && b.disk.Load() == 0 {
			return errLeftOut
		}
		return err
	}},
	{"shrink", budget.Shrink, onDiskSum, engine.ErrNoRoom, func(ctx context.Context, b *budgetRig) error {
		_, err := b.g.Shrink(ctx)
		return err
	}},
	{"trial", budget.UpgradeTrial, onDiskSum, engine.ErrNoRoom, tryWith(service.UpgradeOptions{})},
	{"dry run", budget.UpgradeTrial, onDiskSum, engine.ErrNoRoom, tryWith(service.UpgradeOptions{DryRun: true})},
	{"replay", budget.UpgradeTrial, onDiskSum, engine.ErrNoRoom, tryWith(service.UpgradeOptions{Replay: true})},
	{"upgrade", budget.Upgrade, onDiskSum, engine.ErrNotUpgraded, func(ctx context.Context, b *budgetRig) error {
		_, err := b.g.CommitUpgrade(ctx, "next", time.Minute)
		return err
	}},
	{"playback", budget.Playback, onDiskSum, engine.ErrNoRoom, func(ctx context.Context, b *budgetRig) error {
		return b.cfg.MachineBudget.Run(ctx, budget.Playback, func(ctx context.Context) error {
			c := PlaybackConfig{Dir: b.t.TempDir(), Machines: b.cfg.Machines}
			return PlayToBackup(ctx, c, bytes.NewReader(b.log), service.Until{}, io.Discard)
		})
	}},
	{"takeover", budget.Takeover, func(string) fsm.Machine { return offeringSum{onDiskSum("")} }, nil, func(ctx context.Context, b *budgetRig) (err error) {
		b.g.ExpectUpgrade(ctx, "next")
		b.onApplier(func(a *applier) {
			<-a.upgrades.inPlace.done
			err = a.upgrades.inPlace.err
		})
		return err
	}},
	{"decided", budget.Decided, onDiskSum, nil, func(_ context.Context, b *budgetRig) error {
		b.engine.Lead(false) // its own preparation fails in a shortage, and the others commit
		b.appendControl(codec.ControlUpgrade, encodeUpgrade(codec.Successor{Machine: "next"}, time.Minute)[1:]...)
		time.Sleep(5 * time.Second)
		b.memory.Store(plenty)
		b.trouble.Store(new(func() { b.memory.Store(0) }))
		b.appendControl(codec.ControlUpgradeOutcome, encodeUpgradeOutcome(b.g.Status().Machine.Upgrade.At, true)[1:]...)
		time.Sleep(5 * time.Second)
		b.trouble.Store(nil)
		if m := b.g.Status().Machine; m.Machine != "next" || m.Restarts != 0 {
			return fmt.Errorf("the machine is %+v", m)
		}
		return nil
	}},
}

var errLeftOut = errors.New("the work was left out")

func TestEveryPurposeEndsCleanly(t *testing.T) {
	covered := map[budget.Purpose]bool{budget.Reload: true} // it has no temporary state machine: see framework/reload_disk_test.go
	for _, c := range purposeCases {
		covered[c.purpose] = true
		if c.purpose == budget.Takeover && runtime.GOOS == "windows" {
			continue
		}
		for _, trouble := range []string{"none", "memory", "disk", "cancel"} {
			t.Run(c.name+"/"+trouble, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b := newBudgetRig(t, c.machine)
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					b.trouble.Store(new(map[string]func(){
						"none": func() {}, "memory": func() { b.memory.Store(0) }, "disk": func() { b.disk.Store(0) }, "cancel": cancel,
					}[trouble]))
					switch err := c.run(ctx, b); {
					case b.trouble.Load() != nil:
						t.Errorf("no machine was started: %v", err)
					case trouble == "none" && err != nil, trouble == "cancel" && errors.Is(err, engine.ErrNoRoom):
						t.Error(err)
					case trouble == "none", trouble == "cancel":
					case !errors.Is(err, c.short), err != nil && err != errLeftOut && !strings.Contains(err.Error(), "n1 has too little "+trouble):
						t.Errorf("got %v, want %v", err, c.short)
					}
					b.expectOnlyOwn()
				})
			})
		}
	}
	if len(covered) != int(budget.Purposes) {
		t.Errorf("only these purposes have a case: %v", covered)
	}
}

// pagedSum claims to be a database, and records whether it was asked for pages.
type pagedSum struct {
	fsm.Machine
	pages *atomic.Bool
}

func (m pagedSum) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Capabilities.SQL = true
	return o, errors.Join(err, os.WriteFile(filepath.Join(fsm.Dir(ctx), "state-1.db"), make([]byte, 2<<20), 0o600))
}

func (m pagedSum) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.pages.CompareAndSwap(false, fsm.WantsPages(ctx))
	return m.Machine.Snapshot(ctx)
}

func TestTrialOfADatabaseCountsItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pages atomic.Bool
		b := newBudgetRig(t, func(string) fsm.Machine { return pagedSum{onDiskSum(""), &pages} })
		for _, want := range []struct {
			allowedMiB int64
			pages      bool
			err        error
		}{{4, true, nil}, {3, false, nil}, {1, false, engine.ErrNoRoom}} {
			pages.Store(false)
			b.disk.Store(2 * want.allowedMiB << 20) // deep in the reserve, half of it may be taken
			if err := b.try("next", 0); !errors.Is(err, want.err) || pages.Load() != want.pages {
				t.Errorf("%+v: %v, with pages: %v", want, err, pages.Load())
			}
		}
		b.disk.Store(6 << 20)
		if _, err := b.g.CommitUpgrade(t.Context(), "next", time.Minute); err != nil || pages.Load() {
			t.Errorf("at the switch: %v, with pages: %v", err, pages.Load())
		}
		b.expectOnlyOwn()
	})
}
