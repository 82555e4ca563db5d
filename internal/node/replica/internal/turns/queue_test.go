package turns

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestLengthOfAPause(t *testing.T) {
	const turn = 100
	for _, c := range []struct {
		what                        string
		busyUntil, heavyUntil, want time.Duration
	}{
		{"the neighbour stays busy", 1000, 0, turn},
		{"it is silent", 0, 0, turn / 4},
		{"it falls silent", 50, 0, 50 + turn/4},
		{"another heavy group has its turn", 1000, 70, 70 + turn},
		{"only that group is left", 0, 1000, turn},
		{"that group does not pause", 1000, 1000, 4 * turn},
	} {
		p, over := pause{turn: turn}, false
		for now := time.Duration(1); !over; now++ {
			p, over = p.advance(now, min(now, c.busyUntil), min(now, c.heavyUntil))
		}
		if p.at != c.want {
			t.Errorf("%s: %d, want %d", c.what, p.at, c.want)
		}
	}
}

func TestWhichGroupsAreHeavy(t *testing.T) {
	for every, want := range map[time.Duration]bool{10 * time.Millisecond: true, 100 * time.Millisecond: true, 125 * time.Millisecond: false} {
		var l load
		for i := range time.Duration(100) {
			l = l.add(i*every, 1<<20)
		}
		if l.isHeavy(l.at) != want || l.isHeavy(l.at+time.Second) {
			t.Errorf("a megabyte every %s: heavy=%v, a second later %v", every, l.isHeavy(l.at), l.isHeavy(l.at+time.Second))
		}
	}
}

// simulatedNode has one disk, which writes the proposals of all groups in their order, 200 MB a second.
type simulatedNode struct {
	ctx        context.Context
	neighbours *Neighbours
	disk       chan func()
}

// write starts a group with writers that each wait for their commit, and counts the commits.
func (n *simulatedNode) write(t *testing.T, writers, bytes int, think time.Duration) *atomic.Int64 {
	commits, data := new(atomic.Int64), make([]byte, bytes)
	g := New(n.ctx, Config{Node: n.neighbours, AwaitedMax: 1000, AwaitedBytesMax: 1 << 30})
	var mu sync.Mutex
	var last uint64
	propose := func() {
		if n.ctx.Err() == nil {
			mu.Lock()
			defer mu.Unlock()
			last++
			g.Propose([]engine.Proposal{{Kind: engine.KindCommand, Ref: last, Data: data}})
		}
	}
	g.cfg.Engine = func(batch []engine.Proposal) {
		for _, p := range batch {
			n.disk <- func() {
				time.Sleep(500*time.Microsecond + 5*time.Duration(bytes))
				if want := uint64(commits.Add(1)); p.Ref != want {
					t.Errorf("proposal %d is committed in place %d", p.Ref, want)
				}
				g.Committed([]engine.Entry{{Kind: p.Kind, Data: p.Data}})
				g.Resolved(1)
				time.AfterFunc(think+time.Microsecond, propose)
			}
		}
	}
	for range writers {
		propose()
	}
	return commits
}

type simulatedWriters struct {
	writers, bytes int
	think          time.Duration
}

// commitsOf returns the commits of each group in ten simulated seconds.
func commitsOf(t *testing.T, groups ...simulatedWriters) (commits []int64) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		n := &simulatedNode{ctx, NewNeighbours(), make(chan func(), 1000)}
		go func() {
			for {
				select {
				case write := <-n.disk:
					write()
				case <-t.Context().Done():
					return
				}
			}
		}()
		var counts []*atomic.Int64
		for _, g := range groups {
			counts = append(counts, n.write(t, g.writers, g.bytes, g.think))
		}
		time.Sleep(10 * time.Second)
		for _, c := range counts {
			commits = append(commits, c.Load())
		}
		cancel()
		time.Sleep(2 * time.Second) // the disk ends its work
	})
	return commits
}

func TestShares(t *testing.T) {
	quiet, heavy := simulatedWriters{1, 100, 0}, simulatedWriters{32, 1 << 20, 0}
	alone := map[simulatedWriters]int64{}
	for what, c := range map[string]struct {
		groups   []simulatedWriters
		percents []int64 // the least that each keeps of its commits alone
	}{
		"quiet and heavy":     {[]simulatedWriters{quiet, heavy}, []int64{40, 45}},
		"one heavy writer":    {[]simulatedWriters{quiet, {1, 1 << 20, 0}}, []int64{40, 45}},
		"a write a second":    {[]simulatedWriters{{1, 100, time.Second}, heavy}, []int64{80, 99}},
		"a long queue":        {[]simulatedWriters{quiet, {120, 1 << 20, 0}}, []int64{33, 45}},
		"two heavy":           {[]simulatedWriters{heavy, {8, 1 << 20, 0}}, []int64{45, 45}},
		"quiet and two heavy": {[]simulatedWriters{quiet, heavy, heavy}, []int64{28, 28, 28}},
	} {
		for i, got := range commitsOf(t, c.groups...) {
			g := c.groups[i]
			if alone[g] == 0 {
				alone[g] = commitsOf(t, g)[0]
			}
			if 100*got < c.percents[i]*alone[g] {
				t.Errorf("%s: group %d commits %d, and %d alone", what, i, got, alone[g])
			}
		}
	}
	if most := int64(10 * time.Second / (500*time.Microsecond + 5<<20)); alone[heavy] < most {
		t.Errorf("a heavy group alone commits %d, and the disk could write %d", alone[heavy], most)
	}
}
