package replica

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
)

// A shrinkRig has a durable machine with the sum 1, and a file of dead weight in its directory.
type shrinkRig struct {
	*rig
	sums *diskSums
	// duringLoad runs in the next Restore of any machine, and its error is that of the Restore.
	duringLoad atomic.Pointer[func(context.Context) error]
	diskIsFull atomic.Bool
}

const deadWeight = 1 << 20

type watchedLoad struct {
	*diskSum
	rig *shrinkRig
}

func (m watchedLoad) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if f := m.rig.duringLoad.Swap(nil); f != nil {
		if err := (*f)(ctx); err != nil {
			return err
		}
	}
	return m.diskSum.Restore(ctx, info, r)
}

func shrinking(t *testing.T, test func(*testing.T, *shrinkRig)) {
	synctest.Test(t, func(t *testing.T) {
		s := &shrinkRig{sums: &diskSums{}}
		s.rig = newRig(t, func(r *rig) {
			r.cfg.Machine = func(context.Context) (fsm.Machine, error) {
				return watchedLoad{&diskSum{diskSums: s.sums, factor: 1}, s}, nil
			}
			r.cfg.TempBudget = NewTempBudget(func() service.Room {
				if s.diskIsFull.Load() {
					return service.Room{Size: 1000, Free: 10, Reserve: 100}
				}
				return service.Room{}
			})
		})
		s.mustAdd(1, service.Session{})
		dirs, _ := filepath.Glob(filepath.Join(s.cfg.Dir, instance.MachinePrefix+"*"))
		s.must(os.WriteFile(filepath.Join(dirs[0], "weight"), make([]byte, deadWeight), 0o600))
		test(t, s)
	})
}

func (s *shrinkRig) shrinkWith(duringLoad func(context.Context) error) (service.ShrinkReport, error) {
	s.duringLoad.Store(&duringLoad)
	return s.g.Shrink(context.Background())
}

func (s *shrinkRig) expect(sum uint64, hasOldFiles bool) {
	s.t.Helper()
	s.expectMachineDirs("machine-0-")
	weight, _ := filepath.Glob(filepath.Join(s.cfg.Dir, "*", "weight"))
	if got := s.sum(); got != sum || len(weight) > 0 != hasOldFiles {
		s.t.Errorf("the sum is %d, want %d; the old files are %q", got, sum, weight)
	}
}

func TestShrinkKeepsTheCommandsThatComeMeanwhile(t *testing.T) {
	shrinking(t, func(t *testing.T, s *shrinkRig) {
		rep, err := s.shrinkWith(func(context.Context) error {
			_, err := s.add(2, service.Session{})
			return err
		})
		if err != nil || rep.BytesBefore <= deadWeight || rep.BytesAfter <= 0 || rep.BytesAfter >= deadWeight {
			t.Fatalf("%+v, %v", rep, err)
		}
		s.expect(3, false)
		s.mustAdd(4, service.Session{})
		s.close()
		s.open()
		if s.expect(7, false); s.sums.restored.Load() != 1 {
			t.Errorf("the snapshot was loaded %d times", s.sums.restored.Load())
		}
	})
}

func TestShrinkKeepsTheOldFilesIfTheLoadFails(t *testing.T) {
	shrinking(t, func(t *testing.T, s *shrinkRig) {
		_, err := s.shrinkWith(func(context.Context) error { return errors.New("unloadable") })
		if err == nil || !strings.Contains(err.Error(), "unloadable; the replica keeps its old ones") {
			t.Errorf("got %v", err)
		}
		s.expect(1, true)
	})
}

func TestShrinkGivesUpBeforeTheDiskIsFull(t *testing.T) {
	shrinking(t, func(t *testing.T, s *shrinkRig) {
		_, err := s.shrinkWith(func(ctx context.Context) error {
			s.diskIsFull.Store(true)
			<-ctx.Done()
			return ctx.Err()
		})
		s.expectRefusal(err, engine.ErrNoRoom, "too little disk")
		s.expect(1, true)
	})
}

func TestShrinkKeepsTheFilesOfAQuarantinedReplica(t *testing.T) {
	shrinking(t, func(t *testing.T, s *shrinkRig) {
		_, err := s.shrinkWith(func(context.Context) error {
			s.quarantine()
			return nil
		})
		s.expectRefusal(err, engine.ErrConflict, "does not serve")
		if weight, _ := filepath.Glob(filepath.Join(s.cfg.Dir, instance.MachinePrefix+"*", "weight")); len(weight) != 1 {
			t.Errorf("the old files are %q", weight)
		}
	})
}

func TestShrinkGivesWayToARestore(t *testing.T) {
	shrinking(t, func(t *testing.T, s *shrinkRig) {
		s.mustAdd(2, service.Session{})
		var archive strings.Builder
		_, err := s.g.Backup(t.Context(), &archive)
		s.must(err)
		s.mustAdd(4, service.Session{})
		hash := s.stagedFrom([]byte(archive.String()))
		_, err = s.shrinkWith(func(ctx context.Context) error { return s.restore(ctx, hash) })
		s.expectRefusal(err, engine.ErrConflict, "has come in between")
		s.expect(3, true)
	})
}

func TestShrinkRefusesAMachineInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(*rig) {})
		r.mustAdd(1, service.Session{})
		_, err := r.g.Shrink(t.Context())
		r.expectRefusal(err, engine.ErrUnsupported, "in memory")
	})
}

func TestShrinkRestartsALeaderOnlyAfterAHandOver(t *testing.T) {
	for _, hasSuccessor := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newLeader(t, nil, func(r *rig) {
				r.cfg.Dir = t.TempDir()
				r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return &diskSum{diskSums: &diskSums{}, factor: 1}, nil }
				if hasSuccessor {
					r.cfg.PeerState = nil // the engine chooses
				}
			})
			synctest.Wait()
			r.mustAdd(1, service.Session{})
			_, err := r.g.Shrink(t.Context())
			if !hasSuccessor {
				r.expectRefusal(err, engine.ErrConflict, "could not hand over")
			} else if err != nil || len(r.engine.Transferred()) == 0 {
				t.Errorf("%v, after the transfers %q", err, r.engine.Transferred())
			}
		})
	}
}
