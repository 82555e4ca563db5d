package vsr_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// inMemory starts replica 3 in memory mode from the state st.
func inMemory(t *testing.T, st vsr.State) *vsr.Replica {
	t.Helper()
	cfg := vsr.DefaultConfig()
	cfg.ID, cfg.Seed, cfg.Memory = 3, seedOfRoot, true
	r, err := vsr.New(cfg, st)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// The last survivor of a memory-mode group starts from its newest snapshot, in an epoch
// above all other epochs, and continues from that snapshot. If it restarts before its
// first record is durable, it starts in the same way again. A later restart does not
// use the snapshot.
func TestRecoverInMemory(t *testing.T) {
	b := newBad()
	newest := *b.snapshot(vsr.KindUser, 0)
	older := newest
	older.Header.Op = 2
	old := vsr.State{Record: &vsr.Record{View: 5, Members: b.members}, Snapshots: []vsr.Snapshot{older, newest}}
	only := vsr.Member{ID: 3, Role: vsr.Voter, Name: "c"}
	if _, err := vsr.RecoveredInMemory(&vsr.State{Record: old.Record}, only); !errors.Is(err, vsr.ErrNothing) || !strings.Contains(err.Error(), "only snapshots") {
		t.Errorf("without a snapshot: %v", err)
	}
	rec, err := vsr.RecoveredInMemory(&old, only)
	if err != nil {
		t.Fatal(err)
	}
	if rec.Members.Epoch != 1<<16 || rec.View != vsr.MakeView(1<<16, 0) || !rec.Virgin || rec.Members.Members[0] != only {
		t.Fatalf("record %+v", rec)
	}
	st := vsr.State{Record: rec, Snapshots: old.Snapshots}
	r := inMemory(t, st)
	if w := r.Where(); w.Applied != 3 || w.Head != 3 || w.Commit != 3 || w.Last != newest.Next-1 {
		t.Errorf("started at %+v", w)
	}
	b.settle(r)
	op, err := r.Propose(vsr.Batch{Kind: vsr.KindUser, Count: 1, Body: []byte("x")})
	out := r.Take()
	if err != nil || op != 4 || len(out.Apply) != 1 || out.Apply[0].Parent != newest.Header.Checksum || out.Apply[0].First != newest.Next {
		t.Errorf("next op %d, error %v, applied %+v", op, err, out.Apply)
	}
	ran := *rec
	ran.Virgin = false
	again := inMemory(t, vsr.State{Record: &ran, Snapshots: old.Snapshots})
	if s := again.Status(); s.Phase != vsr.Recovering || s.Applied != 0 {
		t.Errorf("after its first run, a restart finds %+v", s)
	}
}

// In memory mode, the directory of a new replica may contain a snapshot. A replica that is the
// group's only member starts from this snapshot. Any other new replica starts empty.
func TestVirginBeginsEmpty(t *testing.T) {
	b := newBad()
	alone := vsr.NewMembership(vsr.Member{ID: 3, Role: vsr.Voter})
	snapshots := []vsr.Snapshot{*b.snapshot(vsr.KindUser, 0)}
	for name, c := range map[string]struct {
		members   vsr.Membership
		snapshots []vsr.Snapshot
		want      vsr.Op
	}{
		"alone, with a snapshot":    {alone, snapshots, 3},
		"alone, without a snapshot": {alone, nil, 0},
		"with others":               {b.members, snapshots, 0},
	} {
		r := inMemory(t, vsr.State{Record: &vsr.Record{Members: c.members, Virgin: true}, Snapshots: c.snapshots})
		if got := r.Where().Applied; got != c.want {
			t.Errorf("%s: started at op %d, expected %d", name, got, c.want)
		}
	}
}

// Every recovery begins an epoch whose number is a multiple of 1<<16. A membership change that
// would begin an epoch with such a number is refused.
func TestRecoveryEpochs(t *testing.T) {
	members := []vsr.Member{{ID: 1, Role: vsr.Voter}, {ID: 2, Role: vsr.Voter}}
	at := func(epoch uint64) *vsr.State {
		m := vsr.NewMembership(members...)
		m.Epoch = epoch
		v := vsr.MakeView(epoch, 4)
		return &vsr.State{Record: &vsr.Record{View: v, Members: m, Log: &vsr.Log{LogView: v, First: 1, Intact: true}}}
	}
	for old, want := range map[uint64]uint64{0: 1 << 16, 1: 1 << 16, 1<<16 - 1: 1 << 16, 1 << 16: 2 << 16, 1<<16 + 9: 2 << 16} {
		rec, err := vsr.Recovered(at(old), members, 4)
		if err != nil || rec.Members.Epoch != want || rec.View != vsr.MakeView(want, 0) {
			t.Errorf("epoch %d is followed by %+v, expected %d (%v)", old, rec, want, err)
		}
	}
	if _, err := vsr.Recovered(at(1<<24-1), members, 4); err == nil {
		t.Error("there is an epoch after the last one")
	}
	nobody := vsr.State{Record: vsr.Joiner(1, "")}
	if _, err := vsr.Recovered(&nobody, members, 4); !errors.Is(err, vsr.ErrNothing) {
		t.Errorf("recovering a replica that waits for its group: %v", err)
	}
	st := at(1<<16 - 1)
	st.Record.Members = vsr.NewMembership(members[0], vsr.Member{ID: 2, Role: vsr.Learner})
	st.Record.Members.Epoch = 1<<16 - 1
	cfg := vsr.DefaultConfig()
	cfg.ID = 1
	r, err := vsr.New(cfg, *st)
	if err != nil {
		t.Fatal(err)
	}
	newBad().settle(r)
	if err := r.Change(2, 0, "", st.Record.Members.Lineage); err != nil {
		t.Errorf("a change that begins no epoch: %v", err)
	}
	newBad().settle(r)
	if err := r.Change(3, vsr.Learner, "", r.Status().Members.Lineage); err != nil {
		t.Errorf("a change that begins no epoch: %v", err)
	}
	newBad().settle(r)
	if err := r.Change(3, vsr.Voter, "", r.Status().Members.Lineage); !errors.Is(err, vsr.ErrChange) {
		t.Errorf("a change into the epoch of a recovery: %v", err)
	}
}
