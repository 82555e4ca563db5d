package budget

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func granted(l *Lease) bool {
	select {
	case <-l.Ready():
		return true
	default:
		return l.Ready() == nil
	}
}

// fill takes leases of 1 for each holder in turn, until none gets more. It returns what each has got.
func fill(p *Pool, holders ...Holder) string {
	got := make([]int, len(holders))
	for more := true; more; {
		more = false
		for i, h := range holders {
			if p.Try(h, 1) != nil {
				got[i], more = got[i]+1, true
			}
		}
	}
	return fmt.Sprint(got)
}

func TestShares(t *testing.T) {
	for want, holders := range map[string][]Holder{
		"[600]":             {{1, "ann", ""}},
		"[400 400]":         {{1, "ann", ""}, {2, "ann", ""}},
		"[225 225 225 225]": {{1, "ann", ""}, {2, "ann", ""}, {3, "ann", ""}, {4, "ann", ""}},
		"[240 240 240 240]": {{1, "ann", ""}, {2, "bob", ""}, {3, "cat", ""}, {4, "dan", ""}},
		"[200 200]":         {{1, "ann", "slow"}, {2, "ann", "slow"}},
	} {
		if got := fill(New(1200, 0), holders...); got != want {
			t.Errorf("%v get %s, want %s", holders, got, want)
		}
	}
}

func TestRoomIsLeftForOthers(t *testing.T) {
	p := New(1200, 5)
	var many []Holder
	for i := range uint64(50) {
		many = append(many, Holder{Conn: i, Owner: "greedy"})
	}
	fill(p, many...)
	if !granted(p.Ask(Holder{Conn: 100, Owner: "greedy"}, 5, 5)) {
		t.Error("a connection has to wait for its allowance")
	}
	if granted(p.Ask(Holder{Conn: 101, Owner: "greedy"}, 6, 6)) {
		t.Error("one more connection gives an owner more room")
	}
	if !granted(p.Ask(Holder{Conn: 102, Owner: "other"}, 100, 100)) {
		t.Error("another owner has to wait")
	}
}

func TestLeaseIsAmpleOnlyWhileThePoolIsNearlyUnused(t *testing.T) {
	p := New(3200, 0)
	if n := p.Ask(Holder{}, 1, 1000).Amount(); n != 100 {
		t.Errorf("an unused pool gives %d", n)
	}
	p.Ask(Holder{}, 700, 700)
	if n := p.Ask(Holder{}, 1, 1000).Amount(); n != 1 {
		t.Errorf("a pool in use gives %d", n)
	}
}

func TestSmallLeasesDoNotStarveALargeOne(t *testing.T) {
	p := New(100, 0)
	small := p.Ask(Holder{Conn: 1}, 10, 10)
	large := p.Ask(Holder{Conn: 2}, 150, 150)
	later := p.Ask(Holder{Conn: 3}, 10, 10)
	if granted(large) || granted(later) {
		t.Fatal("they do not wait")
	}
	if small.Release(); !granted(large) || granted(later) {
		t.Fatal("the large one is not next")
	}
	if large.Release(); !granted(later) {
		t.Fatal("the small one still waits")
	}
}

func TestWaitThatEndsLetsTheNextOnePass(t *testing.T) {
	p := New(100, 0)
	p.Ask(Holder{Conn: 1}, 10, 10)
	large, later := p.Ask(Holder{Conn: 2}, 150, 150), p.Ask(Holder{Conn: 3}, 10, 10)
	if large.Release(); !granted(later) {
		t.Error("it still waits")
	}
}

func TestInvariants(t *testing.T) {
	const size, allowance, longest = 1000, 10, 400
	for seed := range uint64(50) {
		r, p := rand.New(rand.NewPCG(seed, 0)), New(size, allowance)
		group := func() string { return []string{"", "a", "b"}[r.IntN(3)] }
		var all []*Lease
		for range 500 {
			conn := r.Uint64N(8)
			h, n := Holder{conn, fmt.Sprint(conn % 3), group()}, 1+r.IntN(longest)>>r.IntN(8)
			switch step := r.IntN(6); {
			case step < 2 || len(all) == 0:
				all = append(all, p.Ask(h, n, n+r.IntN(2)*n))
			case step == 2:
				all = append(all, p.Try(h, n))
			case step == 3:
				all[r.IntN(len(all))].Keep(n, group())
			default:
				all[len(all)-1-r.IntN(min(len(all), 10))].Release()
			}
			used := 0
			for _, l := range all {
				if l != nil && l.state == inPool {
					used += l.n
				}
			}
			if used != p.used || used >= size+longest {
				t.Fatalf("seed %d: the leases have %d, the pool counts %d", seed, used, p.used)
			}
		}
		for len(p.accounts) > 0 { // if holders give back what they have, everybody gets a turn
			before := len(p.queue)
			for _, l := range all {
				if l != nil && granted(l) {
					l.Release()
				}
			}
			if before > 0 && len(p.queue) == before {
				t.Fatalf("seed %d: %d leases wait for an empty pool", seed, before)
			}
		}
		if p.Used() != 0 {
			t.Fatalf("seed %d: %d is still in use", seed, p.used)
		}
	}
}
