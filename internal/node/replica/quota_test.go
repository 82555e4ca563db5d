package replica

import (
	"bytes"
	"context"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

func newQuotaRig(t *testing.T, created int, first int64) *rig {
	return newRig(t, func(r *rig) {
		r.cfg.CreatedLevel, r.cfg.FirstQuota = created, first
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return kv.New(), nil }
	})
}

// fits reports whether the group takes an item of the given size under the key "k".
func (r *rig) fits(size int) bool {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	rec, err := r.g.Propose(ctx, service.Command{Data: kv.Put("k", make([]byte, size-1-kv.ItemOverhead), 0)})
	if err != nil || rec.Err != "" && !fsm.IsOverQuota(rec.Err) {
		r.t.Fatal(rec.Err, err)
	}
	return rec.Err == ""
}

func (r *rig) setQuota(bytes int64, at uint64) {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.proposer.control(ctx, codec.Quota{Bytes: bytes, At: at}.Append([]byte{byte(codec.ControlQuota)})); err != nil {
		r.t.Fatal(err)
	}
}

// restart opens the replica again, from its snapshot and its log.
func (r *rig) restart() {
	r.t.Helper()
	applied := r.g.Status().Applied
	r.close()
	r.open()
	r.until("the log is replayed", func() bool { return r.g.Status().Applied >= applied })
}

func TestQuotaIsReplicatedState(t *testing.T) {
	r := newQuotaRig(t, level.Quotas, 1000)
	expect := func(when string, want service.Usage) {
		t.Helper()
		if want.Counted = true; r.g.Usage() != want || r.fits(int(want.Quota)+1) {
			t.Fatalf("%s: usage %+v, want %+v and no room beyond", when, r.g.Usage(), want)
		}
	}
	if !r.fits(900) {
		t.Fatal("no room below the first quota")
	}
	expect("at first", service.Usage{Size: 900, Quota: 1000})
	var archive bytes.Buffer
	if _, err := r.g.Backup(t.Context(), &archive); err != nil {
		t.Fatal(err)
	}
	r.setQuota(2000, 7)
	r.setQuota(5000, 6)
	changed := service.Usage{Size: 900, Quota: 2000, QuotaAt: 7}
	expect("after a change and a stale one", changed)
	r.restart() // the replay must refuse the 1,001 bytes again
	expect("after a replay", changed)
	r.snapshot()
	if f := r.snapshotFormat(); f != statefile.FormatQuota {
		t.Errorf("snapshot of format %d", f)
	}
	r.restart()
	expect("after a snapshot", changed)
	if !r.fits(1500) {
		t.Fatal("no room below the new quota")
	}
	if err := r.restore(t.Context(), r.stagedFrom(archive.Bytes())); err != nil {
		t.Fatal(err)
	}
	expect("after a restore", changed)
}

// TestQuotaWaitsForItsLevel: replicas of earlier releases do not know the entry.
func TestQuotaWaitsForItsLevel(t *testing.T) {
	for created, due := range map[int]bool{level.Quotas - 1: false, level.Quotas: true} {
		r := newQuotaRig(t, created, 0)
		r.fits(900)
		r.g.WantQuota(1000, 1)
		if got := r.g.a.nextQuota() != nil || r.g.Usage().Quota == 1000; got != due {
			t.Errorf("level %d: the quota is proposed: %v", created, got)
		}
	}
}
