package replica

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/resultstore"
	"github.com/diarchy/diarchy/internal/testkit/bulky"
	"github.com/diarchy/diarchy/storage/memfs"
)

const bulkyBytes = 8 << 20

// A bulkyRig has a consumer, a snapshot and a backup after two commands, a third command, and disk for half a further database.
type bulkyRig struct {
	*talkRig
	disk    *memfs.FS
	notes   bulky.Notes
	version string
	backup  bytes.Buffer
	dir     string // of the first state machine
}

func onHalfFullDisk(t *testing.T, test func(*testing.T, *bulkyRig)) {
	b := &bulkyRig{disk: memfs.New(), version: "1"}
	consuming(t, func(r *rig, _ *talker) {
		r.cfg.FS, r.cfg.Dir = b.disk, "replica"
		r.cfg.ClusterLevel = func() int { return level.Max }
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) {
			return &bulky.Machine{Database: bulky.Database{Bytes: bulkyBytes}, Version: b.version, Notes: &b.notes}, nil
		}
		r.cfg.MachineName, r.cfg.Machines = "1", func(string) (fsm.Factory, error) { return r.cfg.Machine, nil }
		r.cfg.MachineBudget = budget.New("n1", nil, func() service.Room {
			free, size, _ := b.disk.Free("replica")
			return service.Room{Size: int64(size), Free: int64(free), Reserve: bulkyBytes / 8}
		})
	}, func(t *testing.T, r *talkRig) {
		b.talkRig = r
		r.say(0)
		r.say(0)
		r.snapshot()
		_, err := r.g.Backup(t.Context(), &b.backup)
		r.must(err)
		r.say(0)
		r.onApplier(func(a *applier) { b.dir = a.machineDir })
		b.disk.Space(bulkyBytes / 2)
		test(t, b)
	})
}

// loseEvents restarts the replica as after a crash within a batch.
func (b *bulkyRig) loseEvents(meanwhile func()) {
	b.close()
	b.must(b.disk.RemoveAll(filepath.Join("replica", resultstore.EmittedDir)))
	meanwhile()
	b.open()
	time.Sleep(time.Minute)
}

func (b *bulkyRig) hasOldFiles() bool {
	_, err := b.disk.Stat(filepath.Join(b.dir, "state.db"))
	return err == nil
}

func (b *bulkyRig) expectCount(want int64) {
	b.t.Helper()
	time.Sleep(time.Second)
	if m := b.g.Status().Machine; m.State != "running" || b.notes.Count.Load() != want {
		b.t.Fatalf("the count is %d, want %d: %+v", b.notes.Count.Load(), want, m)
	}
}

// damageSnapshot leaves its description readable.
func (b *bulkyRig) damageSnapshot() {
	b.engine.Mu.Lock()
	defer b.engine.Mu.Unlock()
	b.engine.Snap = append(slices.Clone(b.engine.Snap), 0)
}

func TestReplayDeletesTheOldFilesOnlyIfItMust(t *testing.T) {
	for free, isKept := range map[int64]bool{bulkyBytes / 2: false, 2 * bulkyBytes: true} {
		onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
			b.loseEvents(func() { b.disk.Space(free) })
			b.expectBacklog("1 2 3")
			if b.hasOldFiles() != isKept || b.notes.Overflows.Load() != 0 {
				t.Errorf("with %d free bytes: the directory is kept: %t; the disk was filled %d times", free, b.hasOldFiles(), b.notes.Overflows.Load())
			}
		})
	}
}

func TestReplayLeavesSpaceForOtherReplicas(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		_, end := b.cfg.MachineBudget.BeginReplacement(bulkyBytes)
		b.loseEvents(func() { b.disk.Space(2 * bulkyBytes) })
		b.expectBacklog("1 2 3")
		if b.hasOldFiles() {
			t.Error("the replica has taken the space that another load needs")
		}
		end()
		if others, _ := b.cfg.MachineBudget.BeginReplacement(0); others != 0 {
			t.Errorf("%d bytes are still announced", others)
		}
	})
}

func TestReplayKeepsTheLastGoodCopy(t *testing.T) {
	for reason, spoil := range map[string]func(*bulkyRig){
		"snapshot cannot be read": (*bulkyRig).damageSnapshot,
		"another build":           func(b *bulkyRig) { b.version = "2" },
		"committed log ends": func(b *bulkyRig) {
			b.engine.Log = b.engine.Log[:len(b.engine.Log)-1]
			b.engine.Last = b.engine.Log[len(b.engine.Log)-1].Position
		},
	} {
		t.Run(reason, func(t *testing.T) {
			onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
				b.say(0)
				b.loseEvents(func() { spoil(b) })
				said := b.g.Status().Machine.Err
				if !b.hasOldFiles() || b.notes.Overflows.Load() > 1 || !strings.Contains(said, reason) {
					t.Fatalf("the files are kept: %t; the disk was filled %d times; the status says %q", b.hasOldFiles(), b.notes.Overflows.Load(), said)
				}
				if reason == "another build" {
					b.disk.Space(2 * bulkyBytes)
					time.Sleep(time.Minute)
					b.expectBacklog("1 2 3 4")
				}
			})
		})
	}
}

func TestRestoreInPlaceOfTheOldFilesCanBeSkipped(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		hash := b.stagedFrom(b.backup.Bytes())
		b.snapshot()
		b.say(0)
		b.notes.Refuses.Store(2)
		_ = b.restore(b.ctx(), hash)
		b.until("the machine is halted", func() bool { return b.g.Status().Machine.State == "halted" })
		b.must(b.g.Resolve(b.ctx(), service.Resolution{At: 5, Skip: true}))
		b.say(0)
		b.expectCount(5)
		if b.hasOldFiles() {
			t.Error("the old files were not deleted")
		}
	})
}

func TestRestoreIsRefusedIfTheOldFilesMustStay(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		b.damageSnapshot()
		_, _, err := b.g.StageRestore(t.Context(), bytes.NewReader(b.backup.Bytes()))
		if !errors.Is(err, engine.ErrNoRoom) || !b.hasOldFiles() {
			t.Fatal(err)
		}
		b.expectCount(3)
	})
}

func TestInstalledSnapshotReplacesTheOldFiles(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		b.close()
		b.version = "2" // nothing is executed again
		b.engine.Install(b.engine.Last+10, b.engine.Snap)
		b.open()
		b.expectCount(2)
	})
}

func TestRebuildKeepsTheOldFilesIfTheyFit(t *testing.T) {
	for free, want := range map[int64]int{bulkyBytes / 2: 0, 2 * bulkyBytes: 1} {
		onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
			b.disk.Space(free)
			b.must(b.g.renew(b.ctx()))
			b.expectCount(3)
			if kept, _ := b.g.a.launcher.Dirs.List(replacedDirPrefix); len(kept) != want {
				t.Errorf("with %d free bytes, it keeps %v", free, kept)
			}
		})
	}
}

func TestRebuildFromTheOwnLogIsRefusedUnderAnotherBuild(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		b.engine.FailSnapshots(errors.New("not now"))
		b.close()
		b.version = "2"
		b.open()
		b.expectCount(3)
		if err := b.g.renew(b.ctx()); !errors.Is(err, engine.ErrNoRoom) || !b.hasOldFiles() {
			t.Fatal(err)
		}
		b.expectCount(3)
	})
}

// A real file system deletes one file after the other, so a directory must have lost its name for good before.
func TestOldFilesLoseTheirNameFirst(t *testing.T) {
	for name, load := range map[string]func(*bulkyRig){
		"replay":  func(b *bulkyRig) { b.loseEvents(func() {}) },
		"rebuild": func(b *bulkyRig) { b.must(b.g.renew(b.ctx())) },
	} {
		onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
			var mu sync.Mutex
			var isSynced, isDeleted bool
			b.disk.Hook(func(op memfs.Op) error {
				mu.Lock()
				defer mu.Unlock()
				switch isRetired := strings.HasPrefix(filepath.Base(op.Name), instance.TrialPrefix); {
				case op.Kind == memfs.Rename && isRetired:
					isSynced = false
				case op.Kind == memfs.SyncDir:
					isSynced = true
				case op.Kind == memfs.Remove && isRetired:
					isDeleted = isSynced
				}
				return nil
			})
			load(b)
			synctest.Wait()
			if !isDeleted {
				t.Errorf("%s: the directory was not renamed and synced before it was deleted", name)
			}
		})
	}
}

func TestSuspendedReplicaFreesItsKeysAndBacklog(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		_, err := b.g.Propose(t.Context(), service.Command{Data: []byte("add"), Key: service.IdempotencyKey{Name: "k"}})
		b.must(err)
		b.g.StandAside()
		b.until("the machine is closed", func() bool { return b.g.Status().Machine.Aside })
		synctest.Wait()
		if s := b.g.Status(); len(s.Consumers) != 0 || s.Usage.Keys != 0 {
			t.Errorf("it holds %d keys, and the consumers %+v", s.Usage.Keys, s.Consumers)
		}
		if list, err := b.g.Consumers().List(b.ctx()); err == nil {
			t.Errorf("it lists the consumers %v", list)
		}
		b.g.ComeBack()
		b.expectCount(4)
		b.expectBacklog("1 2 3 4")
		if b.g.Usage().Keys != 1 {
			t.Error("the key is lost")
		}
	})
}

// A revert deletes the present version's files whatever the disk has free.
func TestUntriedRevertKeepsTheLastGoodCopy(t *testing.T) {
	for _, isDamaged := range []bool{true, false} {
		onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
			b.disk.Space(8 * bulkyBytes)
			b.must(b.upgradeTo("2"))
			kept := b.disk.Bytes(b.g.KeptState(t.Context()))
			b.say(0)
			b.snapshot()
			back, err := b.g.PlanRevert("2", bytes.NewReader(kept))
			b.must(err)
			hash, err := back.Stage(t.Context(), b.g, bytes.NewReader(kept))
			b.must(err)
			back.NotTried, back.AcceptLoss = "no node has the memory", true
			b.notes.Refuses.Store(3)
			_ = b.g.a.snapshotFailed(b.g.Status().Applied, errors.New("so the present state is not saved"), false)
			if isDamaged {
				b.damageSnapshot()
			}
			err = back.Commit(b.ctx(), b.g, hash)
			if errors.Is(err, engine.ErrConflict) != isDamaged {
				t.Errorf("with a damaged snapshot (%t): %v", isDamaged, err)
			}
			if !isDamaged {
				b.until("the machine is halted", func() bool { return b.g.Status().Machine.State == "halted" })
			} else if m := b.g.Status().Machine; m.State != "running" || b.notes.Count.Load() != 4 {
				t.Errorf("the count is %d: %+v", b.notes.Count.Load(), m)
			}
		})
	}
}

func TestRebuildOfFilesThatDoNotOpenBlamesNoBuild(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		b.close()
		b.disk.Put(filepath.Join(b.dir, "record.json"), []byte("damaged"))
		b.open()
		time.Sleep(time.Second)
		if err := b.g.renew(b.ctx()); !errors.Is(err, engine.ErrNoRoom) || !strings.Contains(err.Error(), "does not open") || !b.hasOldFiles() {
			t.Fatal(err)
		}
	})
}
