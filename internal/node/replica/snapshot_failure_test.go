package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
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
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// The ways in which a snapshot can fail.
const (
	staysIntact   = "it stays intact"
	failsCapture  = "the capture fails"
	diesInCapture = "it dies in the capture"
	diesInWriting = "it dies while it writes"
)

// spoiling is a replica whose first machine cannot write a sum of 100 or more. The machine "mended" can, and
// answers 1 more to the command "differsAt". The machine "picky" loads a state only if the field "sales" is dropped.
type spoiling struct {
	*rig
	way       string
	handsOver bool
	differsAt atomic.Uint64
	failures  atomic.Int64
}

func withSpoiling(t *testing.T, way string, test func(*testing.T, *spoiling)) {
	withSpoilingAt(t, level.Max, way, test)
}

func withSpoilingAt(t *testing.T, clusterLevel int, way string, test func(*testing.T, *spoiling)) {
	synctest.Test(t, func(t *testing.T) {
		s := &spoiling{way: way}
		s.rig = newRig(t, func(r *rig) {
			r.cfg.ClusterLevel = func() int { return clusterLevel }
			r.cfg.MachineName, r.cfg.Machine, r.cfg.Machines = "first", s.factory("first"), func(name string) (fsm.Factory, error) { return s.factory(name), nil }
		})
		test(t, s)
	})
}

func (s *spoiling) factory(name string) fsm.Factory {
	return func(context.Context) (fsm.Machine, error) {
		own := newSumShared()
		own.digest, own.lost = true, make(chan struct{})
		own.wrong = func(number uint64) uint64 {
			return uint64(codec.BoolByte(name == "mended" && number == s.differsAt.Load()))
		}
		return &spoilingMachine{&sumMachine{shared: own}, s, name}, nil
	}
}

type spoilingMachine struct {
	*sumMachine
	of   *spoiling
	name string
}

var errSpoiled = errors.New("the sum is too large")

func (m *spoilingMachine) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if _, handover := fsm.HandoverOf(ctx); m.name != "first" || m.sum < 100 || handover && m.of.handsOver {
		return m.sumMachine.Snapshot(ctx)
	}
	m.of.failures.Add(1)
	switch m.of.way {
	case staysIntact:
		return nil, fmt.Errorf("%w: %w", fsm.ErrUnsavable, errSpoiled)
	case failsCapture:
		return nil, errSpoiled
	case diesInCapture:
		return nil, fmt.Errorf("%w: %w", fsm.ErrLost, errSpoiled)
	}
	return deadlySnapshot{m.shared.lost}, nil
}

func (m *spoilingMachine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if h, _ := fsm.HandoverOf(ctx); m.name == "picky" && !slices.Equal(h.DropFields, []string{"sales"}) {
		return errors.New("there is no field sales")
	}
	if err := m.sumMachine.Restore(ctx, info, r); err != nil || m.name != "first" || m.sum < 100 {
		return err
	}
	return errSpoiled
}

type deadlySnapshot struct{ lost chan struct{} }

func (s deadlySnapshot) WriteTo(io.Writer) (int64, error) {
	close(s.lost)
	return 0, fmt.Errorf("%w: %w", fsm.ErrLost, errSpoiled)
}

func (deadlySnapshot) Release() {}

// spoil adds 100, and lets two snapshots fail.
func (s *spoiling) spoil() {
	s.mustAdd(100, service.Session{})
	_, _ = s.g.Snapshot(s.t.Context())
	time.Sleep(20 * time.Second)
}

func (s *spoiling) restart() {
	s.close()
	s.open()
	time.Sleep(time.Second)
}

// upgradeWith does what a leader's node does.
func (s *spoiling) upgradeWith(machine string, o service.UpgradeOptions) (rep service.TrialReport, err error) {
	ctx, trial := s.t.Context(), Trial{Machine: machine, CompareFields: true, UpgradeOptions: o}
	if o.Replay {
		if trial.ReplayAfter, err = s.g.ReplayBase(ctx); err != nil {
			return rep, err
		}
	}
	if _, rep, err = trial.Run(ctx, s.g); err == nil && !o.DryRun {
		_, err = trial.Commit(ctx, s.g, time.Second)
	}
	return rep, err
}

func (s *spoiling) expect(when, machine string, sum uint64, failing bool) {
	s.t.Helper()
	time.Sleep(time.Second)
	if m := s.g.Status().Machine; m.State != "running" || m.Machine != machine || s.sum() != sum || (m.SnapshotFailure != nil) != failing {
		s.t.Fatalf("%s: %+v, the sum is %d", when, m, s.sum())
	}
}

func TestReplicaServesOnWhileSnapshotsFail(t *testing.T) {
	for _, way := range []string{staysIntact, failsCapture, diesInCapture, diesInWriting} {
		t.Run(way, func(t *testing.T) {
			withSpoiling(t, way, func(t *testing.T, s *spoiling) {
				s.cfg.Snapshots.Entries = 3
				s.restart()
				s.mustAdd(100, service.Session{})
				for range 60 {
					s.mustAdd(1, service.Session{})
					time.Sleep(10 * time.Second)
				}
				s.expect("after ten minutes", "first", 160, true)
				m := s.g.Status().Machine
				if f, fatal := m.SnapshotFailure, way != staysIntact; f.Tries != 4 || s.failures.Load() != 4 || f.Fatal != fatal || (m.Restarts > 0) != fatal || !strings.Contains(f.Cause, errSpoiled.Error()) {
					t.Errorf("%+v after %d failures and %d restarts", f, s.failures.Load(), m.Restarts)
				}
				if _, err := s.g.Backup(t.Context(), io.Discard); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), errSpoiled.Error()) {
					t.Errorf("a backup: %v", err)
				}
				s.restart()
				s.expect("after a restart", "first", 160, true)
				if err := s.g.CheckSnapshots(t.Context()); !errors.Is(err, engine.ErrConflict) || s.failures.Load() != 5 {
					t.Errorf("%d failures after a restart, and a switch of engines is told %v", s.failures.Load(), err)
				}
				s.mustAdd(^uint64(100)+1, service.Session{}) // subtracts 100
				mendedAt := s.g.Status().Applied
				time.Sleep(2 * time.Minute)
				s.expect("when a command has mended the state", "first", 60, false)
				if at := s.g.Status().Snapshot; at < mendedAt {
					t.Errorf("an idle replica has its snapshot at %d, before %d", at, mendedAt)
				}
				s.restart()
				s.expect("after another restart", "first", 60, false)
			})
		})
	}
}

func TestFailingWriterIsNotTheMachinesFault(t *testing.T) {
	withSpoiling(t, staysIntact, func(t *testing.T, s *spoiling) {
		s.mustAdd(1, service.Session{})
		err := s.g.a.captures.withState(t.Context(), forOwnBackup, func(_ context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
			defer w.Machine.Release()
			r, closed := io.Pipe()
			r.Close()
			_, err := w.Machine.WriteTo(closed)
			return err
		})
		if !errors.Is(err, io.ErrClosedPipe) || s.g.a.snapshotsFail() {
			t.Errorf("%v, and %+v", err, s.g.Status().Machine.SnapshotFailure)
		}
	})
}

func TestFailureEndsWithATryThatWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.shared.noSnapshots = true })
		r.mustAdd(1, service.Session{})
		_ = r.g.a.snapshotFailed(1, errSpoiled, false)
		if time.Sleep(time.Minute); r.g.a.snapshotsFail() {
			t.Error("the failure is still there")
		}
	})
}

func TestUpgradeGetsAStateThatCannotBeSaved(t *testing.T) {
	withSpoiling(t, staysIntact, func(t *testing.T, s *spoiling) {
		s.handsOver = true
		s.spoil()
		rep, err := s.upgradeWith("mended", service.UpgradeOptions{DryRun: true})
		if err != nil || !strings.Contains(fmt.Sprint(rep.Differences), errSpoiled.Error()) {
			t.Errorf("a dry run: %+v, %v", rep, err)
		}
		s.expect("after a dry run", "first", 100, true)
		s.engine.FailSnapshots(errors.New("no snapshot after the upgrade"))
		_, err = s.upgradeWith("mended", service.UpgradeOptions{})
		s.must(err)
		s.expect("after the upgrade", "mended", 100, false)
		if s.g.KeptState(t.Context()) == "" {
			t.Error("the state from before is not kept")
		}
		s.restart()
		s.expect("after a replay", "mended", 100, false)
	})
}

// The state may spoil between the trial and the upgrade's entry.
func TestUpgradeIsCalledOffIfItsCaptureKills(t *testing.T) {
	withSpoiling(t, diesInCapture, func(t *testing.T, s *spoiling) {
		s.mustAdd(100, service.Session{})
		if err := s.upgradeTo("mended"); err == nil {
			t.Error("the upgrade has succeeded")
		}
		s.mustAdd(1, service.Session{})
	})
}

func TestReplayOnAMendedMachine(t *testing.T) {
	withSpoiling(t, diesInCapture, func(t *testing.T, s *spoiling) {
		replay := service.UpgradeOptions{Replay: true}
		s.mustAdd(1, service.Session{})
		s.takeSnapshot()
		if _, err := s.upgradeWith("mended", replay); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("while snapshots work: %v", err)
		}
		s.spoil()
		third := service.Session{ID: s.session(1), Seq: 1}
		s.mustAdd(1, third)
		for range 2 * replayedCommandsMax {
			s.mustAdd(0, service.Session{})
		}
		s.differsAt.Store(3)
		for _, replay.AcceptFrom = range []uint64{0, 4} {
			if _, err := s.upgradeWith("mended", replay); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "to command 3, ") || !strings.HasSuffix(err.Error(), "--accept-from 3") {
				t.Errorf("accepting from %d: %v", replay.AcceptFrom, err)
			}
		}
		if _, err := (Trial{Machine: "mended", ReplayAfter: s.g.Status().Snapshot, UpgradeOptions: replay}).Commit(t.Context(), s.g, 0); !errors.Is(err, engine.ErrNotUpgraded) {
			t.Errorf("a difference that the trial has not seen: %v", err)
		}
		rep, err := s.upgradeWith("mended", service.UpgradeOptions{Replay: true, DryRun: true})
		if err != nil || rep.FirstDiffering != 3 || rep.Differing != 1 || rep.Commands != 2+2*replayedCommandsMax {
			t.Errorf("a dry run: %+v, %v", rep, err)
		}
		s.expect("before the last resort", "first", 102, true)

		s.engine.FailSnapshots(errors.New("no snapshot after the upgrade"))
		before := s.digestSum()
		replay.AcceptFrom = 3
		_, err = s.upgradeWith("mended", replay)
		s.must(err)
		for _, when := range []string{"after the last resort", "after a restart"} {
			s.expect(when, "mended", 102, false)
			if retried := s.mustAdd(1, third); value(retried) != 102 || s.digestSum() != before {
				t.Errorf("%s: a retry gets %d, and the digests have gone from %x to %x", when, value(retried), before, s.digestSum())
			}
			s.restart()
		}
		file, _ := s.export()
		x, err := OpenExport(t.Context(), bytes.NewReader(file))
		s.must(err)
		p, err := x.Play(t.Context(), PlaybackConfig{Machines: s.cfg.Machines})
		s.must(err)
		defer p.Close()
		for err == nil {
			_, err = p.Next()
		}
		if err != io.EOF || p.a.st.active.Name != "mended" {
			t.Errorf("an export ends on %q with %v", p.a.st.active.Name, err)
		}
	})
}

func (s *spoiling) digestSum() uint64 {
	sum := make(chan uint64)
	s.g.a.queue.Do(func(a *applier) { sum <- a.st.digests.Sum })
	return <-sum
}

func lonelyDouble(ctx context.Context) (fsm.Machine, error) {
	own := newSumShared()
	own.double = true
	return own.factory(ctx)
}

// The mended machine adds every number twice, so the sum tells where it has taken over.
func TestReplayBeginsAtTheSamePlaceWhateverTheOwnSnapshot(t *testing.T) {
	for _, c := range []struct {
		snapshotAfter   int
		keepsLog, fails bool
	}{{0, false, false}, {1, false, false}, {2, false, false}, {3, true, false}, {3, false, true}} {
		synctest.Test(t, func(t *testing.T) {
			v := newRig(t, func(r *rig) {
				r.engine.KeepLog, r.cfg.ClusterLevel, r.cfg.Machine = c.keepsLog, func() int { return level.Max }, lonelySum
				r.cfg.Machines = func(string) (fsm.Factory, error) { return lonelyDouble, nil }
			})
			trial := Trial{Machine: "sum@2", UpgradeOptions: service.UpgradeOptions{Replay: true, AcceptFrom: 1}}
			for i, n := range []uint64{1, 10, 100, 1000} {
				if v.mustAdd(n, service.Session{}); i+1 == c.snapshotAfter {
					v.takeSnapshot()
				}
				if i == 1 {
					trial.ReplayAfter = v.g.Status().Applied
				}
			}
			if c.fails {
				if _, _, err := trial.Run(t.Context(), v.g); !strings.Contains(fmt.Sprint(err), health.NotCovered) {
					t.Errorf("%+v: %v", c, err)
				}
			} else if _, err := trial.Commit(t.Context(), v.g, 0); err != nil || v.sum() != 2211 {
				t.Errorf("%+v: %d, %v", c, v.sum(), err)
			}
		})
	}
}

func TestFieldsToDropAreInTheLog(t *testing.T) {
	withSpoiling(t, staysIntact, func(t *testing.T, s *spoiling) {
		drop := service.UpgradeOptions{DropFields: []string{"sales"}}
		s.mustAdd(1, service.Session{})
		if _, err := s.upgradeWith("picky", service.UpgradeOptions{DropFields: []string{strings.Repeat("x", service.ControlBytesMax)}}); !strings.Contains(fmt.Sprint(err), "do not fit") {
			t.Errorf("too many fields: %v", err)
		}
		s.engine.FailSnapshots(errors.New("no snapshot after the upgrade"))
		_, err := s.upgradeWith("picky", drop)
		s.must(err)
		s.restart()
		s.expect("after a replay", "picky", 1, false)
	})
}

func TestFieldsToDropAreInADecision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newHaltedWithUpgrade(t, func(r *rig) {
			r.cfg.ClusterLevel = func() int { return level.Max }
			r.cfg.Machines = func(name string) (fsm.Factory, error) { return new(spoiling).factory(name), nil }
		})
		v.engine.FailSnapshots(errors.New("no snapshot after the decision"))
		trial := Trial{Machine: "picky", UpgradeOptions: service.UpgradeOptions{DropFields: []string{"sales"}}}
		v.must(trial.Resolve(t.Context(), v.g, service.Resolution{At: 3, Upgrade: "picky"}))
		v.close()
		v.open()
		time.Sleep(time.Minute)
		v.expectMachine("after a replay", 11111, "picky", "running")
	})
}

func TestUpgradeHasNoTermsBelowTheirLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) {
			r.cfg.ClusterLevel = func() int { return level.UpgradeTerms - 1 }
			r.cfg.Machines = func(name string) (fsm.Factory, error) { return new(spoiling).factory(name), nil }
		})
		r.mustAdd(1, service.Session{})
		trial := Trial{Machine: "picky", UpgradeOptions: service.UpgradeOptions{DropFields: []string{"sales"}}}
		if to, err := trial.target(r.g.a.shared); err != nil || string(to.Append(nil)) != "picky" {
			t.Errorf("earlier releases would get %+v, %v", to, err)
		}
		if _, _, err := trial.Run(t.Context(), r.g); !strings.Contains(fmt.Sprint(err), "only from feature level 5") {
			t.Errorf("--drop-field: %v", err)
		}
		trial.Replay = true
		if _, err := trial.Commit(t.Context(), r.g, 0); !errors.Is(err, engine.ErrUnsupported) {
			t.Errorf("--replay: %v", err)
		}
	})
}
