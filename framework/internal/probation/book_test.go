package probation

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// TestWhatCountsAsAnOutage plays one letter a second on a node that leads a group with the voters b and c:
//
//	.  all answer      b  b is silent      L  and gossip says that it has left      q  both are silent
//	W  this node has just won the leadership from b      H  b has just handed it over
func TestWhatCountsAsAnOutage(t *testing.T) {
	for script, want := range map[string]int{
		"..bbb..bbb..":               0,
		"..bbbb..":                   1,
		"..bbbb..bbbbbbbbbbbbbbbb..": 2,
		"..bbbbLLLbbbb..":            0,
		"..LLbbbbbb..bbbb..":         1,
		"..qqqqqqqqbb..":             0,
		"bbbbbbbb..":                 0, // it has never been there
		"q.W..":                      1,
		"qqWbbbbbb..":                1,
		"q.WW..qqW..":                2,
		"q.H..":                      0,
	} {
		b, now := newBook(), time.Unix(1e9, 0)
		status := engine.Status{
			Role: engine.RoleLeader, Peers: []engine.PeerProgress{{Node: "b"}, {Node: "c"}},
			Membership: engine.Membership{Members: []engine.Member{{ID: "a"}, {ID: "b"}, {ID: "c"}}},
		}
		var change service.Leadership
		for i, letter := range script {
			now = now.Add(time.Second)
			gossip := service.NodeInfo{ID: "b", Status: "alive"}
			switch letter {
			case '.':
				status.Peers[0].Contact = now
			case 'L':
				gossip.Status = "left"
			case 'W', 'H':
				if script[i-1] != 'W' {
					change = service.Leadership{Leader: "a", Before: "b", At: now, Gap: time.Second, Handed: letter == 'H'}
				}
			}
			if letter != 'q' {
				status.Peers[1].Contact = now
			}
			b.hearGossip(now, []service.NodeInfo{gossip, {ID: "c", Status: "alive"}})
			s := newSighting()
			if s.addContacts(now, &status, nil) {
				s.addChange(now, now, change, "a")
			}
			b.observe(now, s)
		}
		if got := b.records["b"].Count; got != want || b.records["c"].Count != 0 {
			t.Errorf("%s: b has %d outages, not %d, and c has %d", script, got, want, b.records["c"].Count)
		}
	}
}

func TestNodeIsOnProbationBeforeItsReturnIsSeen(t *testing.T) {
	b, now := newBook(), time.Unix(1e9, 0)
	b.hearGossip(now, []service.NodeInfo{{ID: "b", Status: "failed"}})
	s := newSighting()
	for _, letter := range ".bbbb..bbbb" {
		if b.probation("b", now) != 0 {
			t.Fatal("the probation has begun before the second outage")
		}
		if now = now.Add(time.Second); letter == '.' {
			s.contacts["b"] = now
		}
		b.observe(now, s)
	}
	if left := b.probation("b", now.Add(time.Hour)); left != 30*time.Second {
		t.Errorf("after an hour away, %s are left", left)
	}
}
