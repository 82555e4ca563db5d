package planted

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage/memfs"
)

// Disks returns the faults for the checks of disks, backups and recoveries. They concern group g1.
func Disks() []world.Kind {
	kind := func(name string, do func(*world.World)) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) { do(w) }}
	}
	return []world.Kind{
		kind("unannounced rot", rotUnannounced),
		wrappingVSR("old entries get lost", func(e engine.Engine, _ engine.Host) engine.Engine { return forgetfulLog{e} }),
		kind("odd digests", func(w *world.World) {
			wrapKV(w, func(m *ledger.Machine, node string) fsm.Machine { return oddDigest{m, node} })
		}),
		kind("empty snapshots", func(w *world.World) {
			wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine {
				empty, _ := m.Snapshot(context.Background())
				return emptySnapshots{m, empty}
			})
		}),
		kind("unreadable snapshots", func(w *world.World) {
			wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine { return unreadableSnapshots{m} })
		}),
		kind("unannounced shortage", func(w *world.World) {
			for _, c := range w.Computers {
				c.UseUpMemory()
			}
		}),
		kind("others run short too", func(w *world.World) {
			time.AfterFunc(time.Second, func() {
				for !w.WasShort() {
					time.Sleep(time.Second)
				}
				for _, c := range w.Computers {
					time.AfterFunc(20*time.Second, c.UseUpMemory())
				}
			})
		}),
		kind("memory is not measured", func(w *world.World) {
			for _, c := range w.Computers {
				c.BlindToMemory.Store(true)
			}
		}),
		kind("logs grow without asking", growWithoutAsking),
		wrappingVSR("logs seem to keep everything", func(e engine.Engine, _ engine.Host) engine.Engine { return seeminglyWhole{e} }),
		kind("moved replicas stay", keepMovedReplicas),
		kind("everything frees room", func(w *world.World) {
			wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine { return fixedMark{m, true} })
		}),
		kind("nothing frees room", func(w *world.World) {
			wrapKV(w, func(m *ledger.Machine, _ string) fsm.Machine { return fixedMark{m, false} })
		}),
		kind("forgotten restore", forgetRestore),
		kind("recovery that fails", func(w *world.World) {
			d := w.Drivers["raft"]
			d.Recover = func(context.Context, engine.Config, []engine.Member) (engine.RecoverReport, error) {
				return engine.RecoverReport{}, errors.New("planted")
			}
			w.Drivers["raft"] = d
		}),
		kind("recovery that overstates", overstate),
	}
}

func rotUnannounced(w *world.World) {
	c := w.Computers[0]
	defer c.Hold()()
	c.Kill()
	for _, file := range c.Disk.Files(world.DataDir) {
		if strings.HasSuffix(file, "/group.json") {
			c.Disk.FS().Flip(file, 0, 1)
		}
	}
}

func wrapKV(w *world.World, wrap func(m *ledger.Machine, node string) fsm.Machine) {
	inner := w.Machines
	w.Machines = func(p *world.Process, group, name string) (fsm.Factory, error) {
		factory, err := inner(p, group, name)
		return func(ctx context.Context) (fsm.Machine, error) {
			m, err := factory(ctx)
			return wrap(m.(*ledger.Machine), p.Computer.Name), err
		}, err
	}
}

// oddDigest has another digest on n3.
type oddDigest struct {
	*ledger.Machine
	node string
}

func (m oddDigest) Digest(ctx context.Context) ([]byte, error) {
	if m.node == "n3" {
		return []byte("odd"), nil
	}
	return m.Machine.Digest(ctx)
}

type fixedMark struct {
	*ledger.Machine
	frees bool
}

func (m fixedMark) FreesRoom(context.Context, []byte) bool { return m.frees }

type emptySnapshots struct {
	*ledger.Machine
	empty fsm.Snapshot
}

func (m emptySnapshots) Snapshot(context.Context) (fsm.Snapshot, error) { return m.empty, nil }

type unreadableSnapshots struct{ *ledger.Machine }

func (unreadableSnapshots) Restore(context.Context, fsm.SnapshotInfo, io.Reader) error {
	return errors.New("planted")
}

// forgetRestore makes it seem that g1 has acknowledged a command after a restore, and gone back.
func forgetRestore(w *world.World) {
	l, restored := w.Ledger, engine.UUID{1}
	l.Expect(ledger.Restore, "g1")
	factory, _ := l.Factory("nowhere", func() bool { return true }, "g1", ledger.OldMachine)
	m, _ := factory(context.Background())
	m.(*ledger.Machine).WitnessHistory(l.Identity(l.Histories("g1")[0]), restored)
	l.Acknowledge(restored, 1)
}

// overstate damages the third command of g1 in the copy that a recovery works on, and hides that.
func overstate(w *world.World) {
	d := w.Drivers["raft"]
	honest := d.Recover
	d.Recover = func(ctx context.Context, c engine.Config, members []engine.Member) (engine.RecoverReport, error) {
		command := w.Ledger.From(w.Ledger.Histories("g1")[0], 0)[3].Command
		for _, computer := range w.Computers {
			for _, file := range computer.Disk.Files(c.Dir) {
				if at := bytes.Index(computer.Disk.FS().Bytes(file), command); at >= 0 && c.Group.Name == "g1" {
					computer.Disk.Harm()
					computer.Disk.FS().Flip(file, int64(at), 1)
				}
			}
		}
		report, err := honest(ctx, c, members)
		report.Last, report.Term = 1<<40, 1<<40
		return report, err
	}
	w.Drivers["raft"] = d
}

// forgetfulLog leaves out an entry if it is asked for many, which only an export does in a healthy group.
type forgetfulLog struct{ engine.Engine }

func (e forgetfulLog) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	entries, through, err := e.Engine.Entries(from, maxBytes)
	if i := slices.IndexFunc(entries, func(e engine.Entry) bool { return e.Kind == engine.KindCommand }); i >= 0 && len(entries) > 10 {
		entries = slices.Delete(entries, i, i+1)
	}
	return entries, through, err
}

func growWithoutAsking(w *world.World) {
	changeConfig(w, "vsr", func(c *engine.Config) { c.MayGrow = nil })
}

// changeConfig edits the configuration of each replica that an engine starts.
func changeConfig(w *world.World, name string, edit func(*engine.Config)) {
	driver := w.Drivers[name]
	sound := driver.New
	driver.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		edit(&c)
		return sound(ctx, c)
	}
	w.Drivers[name] = driver
}

// seeminglyWhole does not tell that it has dropped entries, so a follower that stands aside expects no snapshot.
type seeminglyWhole struct{ engine.Engine }

func (e seeminglyWhole) Status() engine.Status {
	s := e.Engine.Status()
	s.First = min(s.First, 1)
	return s
}

func keepMovedReplicas(w *world.World) {
	for _, c := range w.Computers {
		c.Disk.Add(func(op memfs.Op, _ <-chan struct{}) error {
			if op.Kind == memfs.Rename && path.Dir(op.Name) == world.DataDir+"/groups" {
				return syscall.EIO
			}
			return nil
		})
	}
}
