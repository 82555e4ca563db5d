package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage"
)

// A fileMachine is a sumMachine like a database. Its faults are files in its directory, so they end when that does.
type fileMachine struct {
	*sumMachine
	disk *fakeDisk
	dir  string
}

// The faults of a fileMachine.
const (
	flippedRow  = "row"   // changes its snapshots, but no answer
	brokenIndex = "index" // only the check of the file finds it
	zeroedPage  = "page"  // queries and snapshots fail too
	zeroedHead  = "head"  // the machine cannot be opened, which it finds after a second
	slowStart   = "slow"  // it takes 15 seconds to open
)

// A fakeDisk is what the fileMachines of one replica share.
type fakeDisk struct {
	dir      atomic.Value // of the newest machine
	captures atomic.Int64
	inMemory bool
}

func (d *fakeDisk) spoil(t testing.TB, fault string) {
	if err := os.WriteFile(filepath.Join(d.dir.Load().(string), fault), nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

func (m *fileMachine) has(fault string) bool {
	_, err := os.Stat(filepath.Join(m.dir, fault))
	return err == nil
}

func (m *fileMachine) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.sumMachine.Open(ctx)
	m.dir, o.Capabilities.CanonicalSnapshots = fsm.Dir(ctx), true
	m.disk.dir.Store(m.dir)
	if m.has(slowStart) {
		time.Sleep(15 * time.Second)
	}
	if m.has(zeroedHead) {
		time.Sleep(time.Second)
		return fsm.Opened{}, errors.New("file is not a database")
	}
	if !m.disk.inMemory {
		o.Capabilities.SQL, o.Capabilities.Durable, o.CheckFile = true, true, m.checkFile
	}
	return o, err
}

func (m *fileMachine) checkFile(context.Context) ([]string, error) {
	if m.has(brokenIndex) || m.has(zeroedPage) {
		return []string{"row 7 missing from index"}, nil
	}
	return nil, nil
}

var errZeroed = fmt.Errorf("%w: page 7", fsm.ErrDamaged)

func (m *fileMachine) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if m.has(zeroedPage) {
		return nil, errZeroed
	}
	return m.sumMachine.Query(ctx, q)
}

// Restore reads first, because a sumMachine reads under a mutex that the writer of its snapshot needs.
func (m *fileMachine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return m.sumMachine.Restore(ctx, info, bytes.NewReader(b))
}

type damagedSnapshot struct{ sumSnapshot }

func (damagedSnapshot) WriteTo(io.Writer) (int64, error) { return 0, errZeroed }

func (m *fileMachine) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.disk.captures.Add(1)
	s, err := m.sumMachine.Snapshot(ctx)
	switch {
	case err == nil && m.has(zeroedPage):
		return damagedSnapshot{}, nil
	case err == nil && m.has(flippedRow):
		return sumSnapshot{m.sum ^ 64, m.shared}, nil
	}
	return s, err
}

// useFiles gives a replica fileMachines, also as the upgrade "next".
func (r *rig) useFiles(disk *fakeDisk) {
	r.cfg.CreatedLevel = level.Max
	r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
		m, err := r.shared.factory(ctx)
		return &fileMachine{sumMachine: m.(*sumMachine), disk: disk}, err
	}
	r.cfg.Machines = func(string) (fsm.Factory, error) { return r.cfg.Machine, nil }
}

// A checkedTrio has fileMachines, and rebuilds its replicas by itself.
type checkedTrio struct {
	trio
	disks    [3]fakeDisk
	rebuilds atomic.Int64
}

func newCheckedTrio(t *testing.T, set func(*rig, *fakeDisk)) *checkedTrio {
	c, live := new(checkedTrio), map[engine.NodeID]*atomic.Pointer[Group]{}
	c.trio = newTrio(t, func(r *rig) {
		disk := &c.disks[len(live)]
		live[r.cfg.Self] = r.live
		r.useFiles(disk)
		r.cfg.SendState = func(ctx context.Context, to engine.NodeID) error {
			c.rebuilds.Add(1)
			return live[to].Load().TakeState(ctx, func(ctx context.Context, w io.Writer) error {
				_, err := r.live.Load().GiveState(ctx, w)
				return err
			})
		}
		if set != nil {
			set(r, disk)
		}
	})
	c.execute(t, 3)
	return c
}

// outcomes makes a check now.
func (r *rig) outcomes() string {
	r.t.Helper()
	rep, err := r.g.CheckStates(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	var words []string
	for _, line := range rep.Replicas {
		words = append(words, string(line.Outcome))
	}
	return strings.Join(words, " ")
}

func (r *rig) keptFiles(fault string) int {
	found, _ := filepath.Glob(filepath.Join(r.cfg.Dir, replacedDirPrefix+"*", fault))
	return len(found)
}

func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestFaultyStateIsFoundAndMendedOnceADay_extended(t *testing.T) {
	for _, fault := range []string{flippedRow, brokenIndex, zeroedPage} {
		t.Run(fault, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCheckedTrio(t, nil)
				leader, bad := c.trio[0], c.trio[2]
				if v := leader.g.a.stateVerdict(); v.Agreed.At == 0 {
					t.Fatalf("the states were not compared after the start: %+v", v)
				}
				c.disks[2].spoil(t, fault)
				c.execute(t, 1)
				elapse(2 * time.Minute)
				if v := leader.g.a.stateVerdict(); c.rebuilds.Load() != 1 || c.quarantined(t) != nil || !v.Standing("c").Vouched {
					t.Fatalf("%d rebuilds: %+v", c.rebuilds.Load(), v)
				}
				if bad.keptFiles(fault) != 1 {
					t.Error("the old file is gone")
				}

				c.disks[2].spoil(t, fault)
				c.execute(t, 1)
				elapse(2 * time.Minute)
				c.execute(t, 5) // equal answers
				bad.close()
				bad.open()
				elapse(23 * time.Hour)
				if !slices.Equal(c.quarantined(t), []engine.NodeID{"c"}) || c.rebuilds.Load() != 1 {
					t.Fatalf("%v are quarantined after %d rebuilds", c.quarantined(t), c.rebuilds.Load())
				}
				if _, err := bad.g.Query(t.Context(), service.ReadQuery{Consistency: service.Stale}); !errors.Is(err, engine.ErrMachineDown) {
					t.Errorf("the quarantined replica answers a read: %v", err)
				}
				if elapse(2 * time.Hour); c.quarantined(t) != nil || c.rebuilds.Load() != 2 || bad.keptFiles(fault) != 1 {
					t.Errorf("on the next day: %v, %d rebuilds, %d files", c.quarantined(t), c.rebuilds.Load(), bad.keptFiles(fault))
				}
			})
		})
	}
}

func TestDamageThatAQueryMeetsIsCheckedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		c.disks[0].spoil(t, zeroedPage)
		if _, err := c.trio[0].g.Query(t.Context(), service.ReadQuery{}); !errors.Is(err, engine.ErrMachineDown) {
			t.Errorf("the caller is not told to retry: %v", err)
		}
		if elapse(10 * time.Second); !slices.Equal(c.quarantined(t), []engine.NodeID{"a"}) || c.rebuilds.Load() != 0 {
			t.Fatalf("%v are quarantined after %d rebuilds", c.quarantined(t), c.rebuilds.Load())
		}
		c.setLeader(1)
		if elapse(10 * time.Second); c.quarantined(t) != nil || c.trio[1].outcomes() != "agrees agrees agrees" {
			t.Errorf("%v are quarantined", c.quarantined(t))
		}
	})
}

func TestReplicasThatAllFailTheirCheckServeOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		for i := range c.disks {
			c.disks[i].spoil(t, brokenIndex)
		}
		if got := c.trio[0].outcomes(); got != "damaged damaged damaged" || c.trio[0].sum() != 3 {
			t.Error(got)
		}
		if elapse(time.Hour); c.quarantined(t) != nil || c.rebuilds.Load() != 0 {
			t.Errorf("%v are quarantined after %d rebuilds", c.quarantined(t), c.rebuilds.Load())
		}
	})
}

func TestLoneReplicaBuildsItsFileAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk fakeDisk
		r := newRig(t, func(r *rig) { r.useFiles(&disk) })
		r.mustAdd(2, service.Session{})
		if _, err := r.g.Snapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.mustAdd(3, service.Session{})
		disk.spoil(t, zeroedPage)
		if _, err := r.g.Query(t.Context(), service.ReadQuery{}); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("a retry cannot help: %v", err)
		}
		if elapse(time.Minute); !r.g.a.stateVerdict().Standing("self").Damaged {
			t.Fatalf("%+v", r.g.a.stateVerdict())
		}
		r.mustAdd(4, service.Session{})

		flip := func() {
			r.engine.Mu.Lock()
			defer r.engine.Mu.Unlock()
			r.engine.Snap[len(r.engine.Snap)/2] ^= 1
		}
		flip()
		if err := r.g.Rebuild(t.Context(), "self", nil); !errors.Is(err, engine.ErrConflict) || r.keptFiles(zeroedPage) != 0 {
			t.Errorf("with a damaged snapshot: %v", err)
		}
		flip()
		if err := r.g.Rebuild(t.Context(), "self", nil); err != nil {
			t.Fatal(err)
		}
		if r.g.a.stateVerdict().Standing("self").Damaged || r.sum() != 9 || r.keptFiles(zeroedPage) != 1 || r.outcomes() != "sound" {
			t.Errorf("the sum is %d: %+v", r.sum(), r.g.a.stateVerdict())
		}
	})
}

func TestDamagedFileDoesNotReplaceTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk fakeDisk
		r := newRig(t, func(r *rig) { r.useFiles(&disk); r.cfg.Snapshots.Entries = 20 })
		r.mustAdd(2, service.Session{})
		disk.spoil(t, flippedRow)
		disk.spoil(t, brokenIndex)
		if got := r.outcomes(); got != "damaged" {
			t.Fatal(got)
		}
		for range 40 {
			r.mustAdd(1, service.Session{})
		}
		elapse(time.Minute)
		r.must(r.g.Rebuild(t.Context(), "self", nil))
		if r.mustAdd(1, service.Session{}); r.sum() != 43 {
			t.Errorf("the sum is %d", r.sum())
		}
		if elapse(time.Minute); r.g.EngineStatus().Snapshot == 0 {
			t.Error("the new file gets no snapshots either")
		}
	})
}

func TestRebuiltReplicaGivesOutNoStateFromBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		leader, bad := c.trio[0], c.trio[2]
		upgrade := func(machine string) engine.Position {
			_, err := leader.g.CommitUpgrade(t.Context(), machine, time.Minute)
			leader.must(err)
			elapse(time.Minute)
			return leader.g.Status().Machine.UpgradedAt
		}
		gives := func(r *rig, at engine.Position) bool {
			f, err := r.g.OpenKept(at)
			return err == nil && f.Close() == nil
		}
		c.disks[2].spoil(t, flippedRow)
		first := upgrade("next")
		if c.rebuilds.Load() != 1 || c.quarantined(t) != nil {
			t.Fatalf("%v are quarantined after %d rebuilds", c.quarantined(t), c.rebuilds.Load())
		}
		if bad.restart(); gives(bad, first) || !gives(leader, first) {
			t.Errorf("the rebuilt replica gives its file: %t; the leader: %t", gives(bad, first), gives(leader, first))
		}
		if !gives(bad, upgrade("last")) {
			t.Error("the rebuilt replica withholds the file of a later upgrade")
		}
	})
}

func TestLoneReplicaIsRebuiltWhileItsMachineStartsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disk fakeDisk
		r := newRig(t, func(r *rig) { r.useFiles(&disk) })
		r.mustAdd(2, service.Session{})
		r.close()
		disk.spoil(t, zeroedHead)
		r.open()
		if s := r.g.Status().Machine; s.State != "starting" {
			t.Fatalf("%+v", s)
		}
		if err := r.g.Rebuild(t.Context(), "self", nil); err != nil || r.sum() != 2 || r.keptFiles(zeroedHead) != 1 {
			t.Errorf("%v, and %d files are kept", err, r.keptFiles(zeroedHead))
		}
	})
}

func TestMachineThatStartsSlowlyDoesNotMissTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		leader, slow := c.trio[0], c.trio[2]
		elapse(2 * time.Minute)
		before := leader.g.a.stateVerdict().Last.At
		slow.close()
		c.disks[2].spoil(t, slowStart)
		slow.open()
		leader.mustAdd(1, service.Session{})
		if elapse(10 * time.Second); leader.g.a.stateVerdict().Last.At != before {
			t.Error("the check has begun without it")
		}
		if elapse(20 * time.Second); leader.g.a.stateVerdict().Standing("c").Checked <= before {
			t.Errorf("%+v", leader.g.a.stateVerdict())
		}
	})
}

func TestOperatorsChoiceAmongStatesKeepsTheOtherFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		leader := c.trio[0]
		c.disks[1].spoil(t, flippedRow)
		c.disks[2].spoil(t, zeroedPage)
		if got := leader.outcomes(); got != "differs differs damaged" {
			t.Fatal(got)
		}
		err := leader.g.Rebuild(t.Context(), "b", func(ctx context.Context) error { return leader.cfg.SendState(ctx, "b") })
		if err != nil || c.trio[1].keptFiles(flippedRow) != 1 {
			t.Errorf("%v, and %d files are kept", err, c.trio[1].keptFiles(flippedRow))
		}
	})
}

func TestACopyOfAWrongStateDoesNotOutvoteTheTrueOne(t *testing.T) {
	rebuild := func(t *testing.T, c *checkedTrio) {
		leader := c.trio[0]
		leader.mustAdd(1, service.Session{})
		leader.must(leader.g.Rebuild(t.Context(), "c", func(ctx context.Context) error { return leader.cfg.SendState(ctx, "c") }))
	}
	for name, copyState := range map[string]func(*testing.T, *checkedTrio){
		"by the engine": func(t *testing.T, c *checkedTrio) {
			leader, third := c.trio[0], c.trio[2]
			leader.engine.Mu.Lock()
			leader.engine.Followers = leader.engine.Followers[:1]
			leader.engine.Mu.Unlock()
			defer c.setLeader(0)
			leader.mustAdd(1, service.Session{})
			rep, err := leader.g.Snapshot(t.Context())
			leader.must(err)
			third.engine.Install(rep.Position, leader.engine.Snap)
		},
		"by a rebuild": rebuild,
		"whose record is damaged": func(t *testing.T, c *checkedTrio) {
			rebuild(t, c)
			synctest.Wait()
			dir := c.trio[2].g.a.dataDir
			c.trio[2].must(storage.WriteJSON(dir.FS, dir.Path(copiedFile), "no record"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCheckedTrio(t, nil)
				c.disks[0].spoil(t, flippedRow)
				copyState(t, c)
				synctest.Wait()
				c.trio[2].restart()
				before := c.rebuilds.Load()
				elapse(2 * time.Minute)
				if got := c.trio[0].outcomes(); got != "differs differs differs" || c.rebuilds.Load() != before {
					t.Errorf("%s, after %d rebuilds", got, c.rebuilds.Load()-before)
				}
			})
		})
	}
}

func TestReplicaThatHasNotAppliedTheVerdictKeepsItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		leader, slow := c.trio[0], c.trio[2]
		c.disks[2].spoil(t, flippedRow)
		_, finishHash := leader.shared.block("write", false)
		c.execute(t, 1)
		elapse(time.Minute) // the others have their results
		_, finishCommand := slow.shared.block("apply", false)
		leader.mustAdd(1, service.Session{})
		elapse(time.Second)
		finishHash()
		elapse(5 * time.Second)
		if !leader.g.a.stateVerdict().Standing("c").Differs || slow.g.a.stateVerdict().Standing("c").Differs {
			t.Error("the verdict is not the leader's alone")
		}
		time.AfterFunc(time.Second, finishCommand)
		err := leader.g.Rebuild(t.Context(), "c", func(ctx context.Context) error { return leader.cfg.SendState(ctx, "c") })
		if err != nil || slow.keptFiles(flippedRow) != 1 {
			t.Errorf("%v, and %d files are kept", err, slow.keptFiles(flippedRow))
		}
	})
}

// openSlowCheck begins a check whose hashes last until the result is called.
func (c *checkedTrio) openSlowCheck(t *testing.T) (finish func()) {
	var unblocks []func()
	for _, r := range c.trio {
		_, unblock := r.shared.block("write", false)
		unblocks = append(unblocks, unblock)
	}
	c.execute(t, 1)
	if elapse(time.Minute); c.trio[0].g.a.stateVerdict().Open.At == 0 {
		t.Error("no check is open")
	}
	return func() {
		for _, unblock := range unblocks {
			unblock()
		}
	}
}

func TestCheckHoldsUpNeitherCommandsNorTheSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		finish := c.openSlowCheck(t)
		if c.execute(t, 2); c.trio[0].g.a.captures.areBusy() {
			t.Error("the hash of a database holds the slot")
		}
		finish()
		if elapse(10 * time.Second); c.trio[0].g.a.stateVerdict().Agreed.Number != 4 {
			t.Errorf("%+v", c.trio[0].g.a.stateVerdict())
		}
	})
}

func TestUpgradeVoidsAnOpenCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		leader, finish := c.trio[0], c.openSlowCheck(t)
		open := leader.g.a.stateVerdict().Open.At
		upgraded := make(chan error)
		go func() {
			_, err := leader.g.CommitUpgrade(t.Context(), "next", time.Minute)
			upgraded <- err
		}()
		if elapse(5 * time.Second); leader.g.a.stateVerdict().Open.At != 0 {
			t.Error("the check is still open")
		}
		finish()
		if err := <-upgraded; err != nil {
			t.Fatal(err)
		}
		if elapse(20 * time.Second); leader.g.a.stateVerdict().Agreed.At <= open {
			t.Errorf("the new version's states were not compared: %+v", leader.g.a.stateVerdict())
		}
	})
}

func TestLogNamesTheQuarantinedReplicaByAKeyOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		logger := slog.New(slog.NewTextHandler(&log, nil))
		newQuarantined(t, 2, func(r *rig) { r.cfg.Logger = logger })
		if synctest.Wait(); !strings.Contains(log.String(), " replica=c agreed_at=") || strings.Contains(log.String(), " node=") {
			t.Error(log.String())
		}
	})
}

func TestWhoIsNotChecked(t *testing.T) {
	for name, set := range map[string]func(*rig, *fakeDisk){
		"an earlier level":          func(r *rig, _ *fakeDisk) { r.cfg.CreatedLevel = level.StateChecks - 1 },
		"a machine with no promise": func(r *rig, _ *fakeDisk) { r.cfg.Machine = r.shared.factory },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCheckedTrio(t, set)
				_, err := c.trio[0].g.CheckStates(t.Context())
				if v := c.trio[0].g.a.stateVerdict(); !errors.Is(err, engine.ErrUnsupported) || v.Last.At != 0 {
					t.Errorf("%v, %+v", err, v)
				}
			})
		})
	}
}

func TestRequestedCheckWaitsForAStateThatIsBeingWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, func(_ *rig, d *fakeDisk) { d.inMemory = true })
		leader := c.trio[0]
		for _, writer := range []*rig{leader, c.trio[2]} {
			hold := writer.g.a.captures.tryReserve(forSnapshot)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			_, err := leader.g.CheckStates(ctx)
			cancel()
			if !errors.Is(err, engine.ErrDeadline) || !strings.Contains(err.Error(), "writing its state for a snapshot") {
				t.Errorf("while the state is being written: %v", err)
			}
			time.AfterFunc(5*time.Second, hold.Release)
			if got := leader.outcomes(); got != "agrees agrees agrees" {
				t.Errorf("after the state was written: %s", got)
			}
		}
	})
}

func TestMachineInMemoryIsComparedWhileItsCapturesAreShort_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, func(_ *rig, d *fakeDisk) { d.inMemory = true })
		leader := c.trio[0]
		before := c.disks[0].captures.Load()
		if elapse(47 * time.Hour); c.disks[0].captures.Load() > before+2 || leader.outcomes() != "agrees agrees agrees" {
			t.Errorf("%d captures in two days of rest", c.disks[0].captures.Load()-before)
		}
		_, unblock := leader.shared.block("snapshot", false)
		time.AfterFunc(500*time.Millisecond, unblock)
		leader.outcomes()
		before = c.disks[0].captures.Load()
		c.execute(t, 1)
		elapse(time.Hour)
		if _, err := leader.g.CheckStates(t.Context()); !errors.Is(err, engine.ErrUnsupported) || c.disks[0].captures.Load() != before {
			t.Errorf("%v, after %d more captures", err, c.disks[0].captures.Load()-before)
		}
	})
}

// A machine that only copies its state at a capture takes much longer to load it.
func TestLeaderThatHasOnlyLoadedItsStateAsksTheFollowersForTheirCaptures(t *testing.T) {
	for name, capture := range map[string]time.Duration{"short": 0, "long": time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCheckedTrio(t, func(_ *rig, d *fakeDisk) { d.inMemory = true })
				elapse(time.Minute)
				for i, r := range c.trio {
					r.g.a.captures.last.Store(nil) // as after a restart
					r.g.a.captures.guess(5 * time.Second)
					if i > 0 {
						_, unblock := r.shared.block("snapshot", false)
						time.AfterFunc(capture, unblock)
					}
				}
				leader, before := c.trio[0], c.disks[0].captures.Load()
				if capture == 0 {
					if got := leader.outcomes(); got != "agrees agrees agrees" {
						t.Error(got)
					}
					return
				}
				_, err := leader.g.CheckStates(t.Context())
				followers := c.disks[1].captures.Load()
				c.execute(t, 1)
				elapse(time.Hour)
				if !errors.Is(err, engine.ErrUnsupported) || c.disks[0].captures.Load() != before || c.disks[1].captures.Load() != followers {
					t.Errorf("%v, after %d captures on the leader, and %d more on a follower",
						err, c.disks[0].captures.Load()-before, c.disks[1].captures.Load()-followers)
				}
			})
		})
	}
}

func TestOneLongCaptureDoesNotKeepAFollowerFromChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, func(_ *rig, d *fakeDisk) { d.inMemory = true })
		_, unblock := c.trio[2].shared.block("snapshot", false)
		time.AfterFunc(time.Second, unblock)
		for range 2 {
			if got := c.trio[0].outcomes(); got != "agrees agrees agrees" {
				t.Error(got)
			}
		}
	})
}
