package replica

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// A paddedMachine writes 32 MiB, which takes half a second at the default pace. Before each MiB, it calls a function.
type paddedMachine struct {
	fsm.Machine
	meanwhile func()
}

func (m *paddedMachine) Snapshot(context.Context) (fsm.Snapshot, error) { return m, nil }
func (*paddedMachine) Release()                                         {}

func (m *paddedMachine) WriteTo(w io.Writer) (n int64, err error) {
	for zeros := make([]byte, 1<<20); n < 32<<20 && err == nil; n += 1 << 20 {
		m.meanwhile()
		_, err = w.Write(zeros)
	}
	return n, err
}

func TestBackupIsPacedUnlessItsNodeIsIdle(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile   func(*rig)
		bytesPerSec int64
		isPaced     bool
	}{
		"idle":           {func(*rig) {}, 0, false},
		"reads":          {func(r *rig) { r.sum() }, 0, true},
		"views":          {func(r *rig) { _ = r.g.View(r.t.Context(), service.Answer{}, func(fsm.Machine) {}) }, 0, true},
		"commands":       {func(r *rig) { r.mustAdd(1, service.Session{}) }, 0, true},
		"a chosen limit": {func(*rig) {}, 64 << 20, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, func(r *rig) {
					factory := r.cfg.Machine
					r.cfg.Snapshots.BytesPerSec = c.bytesPerSec
					r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
						m, err := factory(ctx)
						return &paddedMachine{m, func() { c.meanwhile(r) }}, err
					}
				})
				r.mustAdd(1, service.Session{})
				elapse(time.Minute)
				began := time.Now() // only a sleep moves this clock
				if _, err := r.g.Backup(t.Context(), io.Discard); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(began); (took > 400*time.Millisecond) != c.isPaced {
					t.Errorf("it took %s", took)
				}
			})
		})
	}
}
