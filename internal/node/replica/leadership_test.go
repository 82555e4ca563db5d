package replica

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A replica remembers which leaders it saw, when, and how long the group had no leader
// between two of them.
func TestLeaderships(t *testing.T) {
	began := time.Unix(1000, 0)
	at := func(ms int) time.Time { return began.Add(time.Duration(ms) * time.Millisecond) }
	var l leaderships
	see := func(now int, s engine.Status) { l.observe(&s, 0, at(now)) }
	see(0, engine.Status{Term: 1})
	see(10, engine.Status{Term: 1, Leader: "a", LeaderContact: at(10)})
	see(20, engine.Status{Term: 1, Leader: "a", LeaderContact: at(20)}) // the leader is unchanged
	see(500, engine.Status{Term: 2, LeaderContact: at(400)})            // leader a has failed
	see(600, engine.Status{Term: 3, Leader: "b", LeaderContact: at(600)})
	l.noteLeaving(leaving{3, "its machine is slow", at(899)})
	see(900, engine.Status{Term: 4, LeaderContact: at(899)})
	see(901, engine.Status{Term: 4, Leader: "c", LeaderContact: at(901)})
	see(950, engine.Status{Term: 5, Leader: "b", LeaderContact: at(950), Handed: true})
	want := []service.Leadership{
		{Term: 1, Leader: "a", At: at(10)},
		{Term: 3, Leader: "b", Before: "a", At: at(600), Gap: 200 * time.Millisecond},
		{Term: 4, Leader: "c", Before: "b", At: at(901), Gap: 2 * time.Millisecond, Handed: true, Why: "its machine is slow"},
		{Term: 5, Leader: "b", Before: "c", At: at(950), Handed: true},
	}
	got := l.newest()
	if len(got) != len(want) {
		t.Fatalf("%d changes, expected %d: %+v", len(got), len(want), got)
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("change %d is\n%+v, expected\n%+v", i, got[i], want[i])
		}
	}
	for i := range 3 * leadershipsMax {
		see(1000+i, engine.Status{Term: engine.Term(10 + i), Leader: "a"})
	}
	if got := l.newest(); len(got) != leadershipsMax || got[leadershipsMax-1].Term != 10+3*leadershipsMax-1 {
		t.Errorf("%d are kept, the newest of term %d", len(got), got[len(got)-1].Term)
	}
}

func TestGapIsThatOfItsOwnChange(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(1000+s, 0) }
	follows := engine.Status{Term: 1, Leader: "a"}
	for name, c := range map[string]struct {
		seen []engine.Status // one a second, before b leads
		gap  time.Duration
	}{
		"after it was cut off": {[]engine.Status{follows, {Term: 1, LeaderContact: at(0)}, follows}, 0},
		"after it has voted":   {[]engine.Status{follows, {Term: 1, LeaderContact: at(0)}, {Term: 2, LeaderContact: at(2)}}, 3 * time.Second},
		"after it has led":     {[]engine.Status{{Term: 1, Leader: "a", Role: engine.RoleLeader}, {Term: 1, LeaderContact: at(-50)}}, time.Second},
	} {
		var l leaderships
		for i, s := range append(c.seen, engine.Status{Term: 2, Leader: "b"}) {
			l.observe(&s, 0, at(int64(i)))
		}
		if got := l.newest(); len(got) != 2 || got[1].Gap != c.gap {
			t.Errorf("%s: %+v, expected a gap of %s", name, got, c.gap)
		}
	}
}

func TestLeaderThatStaysThroughASwitchIsNotCounted(t *testing.T) {
	var l leaderships
	for i, x := range []struct {
		term, base engine.Term
		leader     engine.NodeID
		count      uint64
	}{{1, 0, "a", 1}, {101, 100, "a", 1}, {102, 100, "a", 2}, {201, 200, "b", 3}} {
		if l.observe(&engine.Status{Term: x.term, Leader: x.leader}, x.base, time.Time{}); l.count != x.count || len(l.list) != i+1 {
			t.Errorf("%+v: %d counted, %d recorded", x, l.count, len(l.list))
		}
	}
}

func TestOnlyTheWinnerCountsAnElection(t *testing.T) {
	var l leaderships
	for _, x := range []struct {
		status engine.Status
		won    uint64
	}{
		{engine.Status{Term: 1, Leader: "b"}, 0},
		{engine.Status{Term: 2, Leader: "a", Role: engine.RoleLeader, Handed: true}, 0},
		{engine.Status{Term: 3, Leader: "a", Role: engine.RoleLeader}, 0},
		{engine.Status{Term: 4, Leader: "b"}, 0},
		{engine.Status{Term: 5, Leader: "a", Role: engine.RoleLeader}, 1},
		{engine.Status{Term: 5, Leader: "a", Role: engine.RoleLeader}, 1},
	} {
		if l.observe(&x.status, 0, time.Time{}); l.won != x.won {
			t.Errorf("term %d: %d elections won, expected %d", x.status.Term, l.won, x.won)
		}
	}
}
