package replica

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

func (r *rig) awaitHaltAtRestore() *service.HaltedCommand {
	r.t.Helper()
	r.until("the machine is halted", func() bool { return r.g.Status().Machine.State == "halted" })
	h := r.g.Status().Machine.Halted
	if h.What() != "the restore before command 2" {
		r.t.Fatalf("it is halted at %s", h.What())
	}
	return h
}

// An earlier release has let a restore land behind an upgrade. The group is freed once all nodes are upgraded.
func TestRestoreOfAnEarlierLevelIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cluster atomic.Int32
		cluster.Store(level.SkipsRestores - 1)
		r := newRig(t, func(r *rig) { r.cfg.ClusterLevel = func() int { return int(cluster.Load()) } })
		session := r.session(1)
		r.mustAdd(1, service.Session{ID: session, Seq: 1})
		hash := r.stagedFrom(archiveOf(t, 5))
		r.shared.failRestores(errors.New("a unique index"))
		_ = r.restore(t.Context(), hash)
		r.awaitHaltAtRestore()
		skip := service.Resolution{At: 2, Skip: true}
		r.expectRefusal(r.g.Resolve(t.Context(), skip), engine.ErrUnsupported, "feature level")
		cluster.Store(level.SkipsRestores)
		r.must(r.g.Resolve(t.Context(), skip))
		if rec := r.mustAdd(1, service.Session{ID: session, Seq: 2}); value(rec) != 2 || rec.Token.Number != 2 {
			t.Errorf("the next command: %+v", rec)
		}
	})
}

func TestRestoreWhoseBackupIsGoneIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) {
			atLevel(level.Max)(r)
			r.cfg.FetchPayload = func(context.Context, engine.NodeID, [32]byte) (io.ReadCloser, error) { return nil, engine.ErrInvalid }
		})
		r.mustAdd(1, service.Session{})
		_, _ = r.g.proposer.control(t.Context(), codec.Restore{Hash: [32]byte{1}}.Encode())
		r.awaitHaltAtRestore()
		if r.must(r.g.Resolve(t.Context(), service.Resolution{At: 2, Skip: true})); r.sum() != 1 {
			t.Errorf("the sum is %d", r.sum())
		}
	})
}

// This replica can load the backup, but the group decides meanwhile.
func TestRestoreThatIsSkippedWhileItLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, atLevel(level.Max))
		history := r.mustAdd(1, service.Session{}).Token.History
		hash := r.stagedFrom(archiveOf(t, 5))
		entered, unblock := r.shared.block("restore", false)
		restored := make(chan error)
		go func() { restored <- r.restore(t.Context(), hash) }()
		<-entered
		log, _, err := r.g.Entries(1, 1<<20)
		r.must(err)
		d := poison.Decision{Number: 2, Tick: true, Restore: true, At: log[len(log)-1].Position}
		r.engine.Append(engine.Entry{Kind: engine.KindControl, Data: entryOf(&codec.Header{}, d.Body())})
		synctest.Wait()
		unblock()
		r.expectRefusal(<-restored, engine.ErrInvalid, "has skipped the restore")
		if r.sum() != 1 || r.g.Status().History != history {
			t.Errorf("the sum is %d: %+v", r.sum(), r.g.Status())
		}
	})
}

// The restore is at position 9, after command 4.
func TestMachineHasRestored(t *testing.T) {
	for name, c := range map[string]struct {
		stored codec.HostRecord
		want   bool
	}{
		"it has the state before the restore": {codec.HostRecord{At: 8, Number: 4}, false},
		"it has an earlier state":             {codec.HostRecord{At: 7, Number: 3}, false},
		"it has the backup, without the tick": {codec.HostRecord{At: 8, Number: 1 << 50}, true},
		"it has gone on after the skip":       {codec.HostRecord{At: 12, Number: 6}, false},
	} {
		a := applier{execution: execution{machineStoredTo: c.stored.At}}
		if a.opened.Host, a.st.number = c.stored.Encode(), 4; a.machineHasRestored(9) != c.want {
			t.Errorf("%s: want %v", name, c.want)
		}
	}
}

// The restore was acknowledged, and its backup does not load after a restart. An upgrade would refuse the restore too.
func TestAcknowledgedRestoreIsNotCalledOffUnasked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, atLevel(level.Max))
		r.mustAdd(1, service.Session{})
		hash := r.stagedFrom(archiveOf(t, 5))
		_, unblock := r.shared.block("snapshot", false) // so that the restart has to load the backup again
		r.must(r.restore(t.Context(), hash))
		r.close()
		unblock()
		r.shared.failRestores(errors.New("out of memory"))
		r.open()
		r.awaitHaltAtRestore()
		for _, decision := range []service.Resolution{{At: 2, Skip: true}, {At: 2, Upgrade: "other"}} {
			r.expectRefusal(r.g.Resolve(t.Context(), decision), engine.ErrConflict, "may have been acknowledged")
		}
		if r.must(r.g.Resolve(t.Context(), service.Resolution{At: 2, Skip: true, AcceptLoss: true})); r.sum() != 1 {
			t.Errorf("the sum is %d", r.sum())
		}
	})
}
