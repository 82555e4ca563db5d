package rollcall

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

const crowdSize = 200

// A crowd answers a roll call at once.
type crowd struct {
	*roll
	now    time.Time
	listed map[engine.NodeID]presence
	ahead  time.Duration // all its clocks
	silent bool
}

// newCrowd has been greeted. Only n100 is a partner.
func newCrowd(t *testing.T) *crowd {
	c := &crowd{now: time.Unix(1, 0), listed: map[engine.NodeID]presence{}}
	for i := range crowdSize {
		c.listed[engine.NodeID(fmt.Sprintf("n%03d", i))] = presence{alive: true, partner: i == 100}
	}
	c.roll = newRoll("a", c.now, time.Second)
	if greeted, _ := c.pass(1); len(greeted) != crowdSize {
		t.Fatalf(mark.Unsafe+"a node that starts greets %d of %d", len(greeted), crowdSize)
	}
	return c
}

func (c *crowd) pass(seconds int) (greeted map[engine.NodeID]int, total int) {
	greeted = map[engine.NodeID]int{}
	c.list(c.listed)
	for range seconds {
		for _, id := range c.advance(c.now) {
			greeted[id], total = greeted[id]+1, total+1
			c.note(c.now, reply{id, !c.silent, &reading{c.now, c.now.Add(c.ahead), c.now}})
		}
		c.now = c.now.Add(time.Second)
	}
	return greeted, total
}

func TestRepeatedGreetingsAreBounded(t *testing.T) {
	c := newCrowd(t)
	if greeted, _ := c.pass(60); len(greeted) != neighbours+1+2 || greeted["n100"] != 6 {
		t.Errorf("in a minute it greets %v", greeted)
	}
	if greeted, _ := c.pass(turnAfter * crowdSize); len(greeted) != crowdSize {
		t.Errorf("only %d nodes get a turn", len(greeted))
	}
}

func TestSilentNodesAreRetriedAFewAtATime(t *testing.T) {
	c := newCrowd(t)
	c.silent = true
	c.greetAll()
	c.pass(againAfter)
	if greeted, total := c.pass(60); len(greeted) != crowdSize || total > 60*(2*neighbours+1) {
		t.Errorf("in a minute it greets %d nodes, %d times", len(greeted), total)
	}
}

func TestNodeThatReturnsIsGreeted(t *testing.T) {
	c := newCrowd(t)
	c.listed["n150"] = presence{}
	c.pass(againAfter)
	c.listed["n150"] = presence{alive: true}
	if greeted, _ := c.pass(60); greeted["n150"] != 1 {
		t.Errorf("it is greeted %d times", greeted["n150"])
	}
}

func TestOldReadingsHideNoDrift(t *testing.T) {
	c := newCrowd(t)
	for _, c.ahead = range []time.Duration{time.Minute, 0} {
		c.pass(2 * againAfter)
		if add, agreed := c.clocks().Correction(); add != c.ahead || !agreed {
			t.Errorf("all others are %v ahead, and the correction is %v, %t", c.ahead, add, agreed)
		}
	}
}

func TestLateAnswerShiftsNoTime(t *testing.T) {
	const s = time.Second
	asked := time.Unix(1000, 0)
	for _, x := range []struct{ before, theirs, took, want time.Duration }{
		{0, 0, 9 * s, 0}, {0, 9 * s, 9 * s, 0},
		{60 * s, 60 * s, 9 * s, 60 * s}, {10 * s, 10 * s, 9 * s, 10 * s}, {-10 * s, -s, 9 * s, -10 * s},
		{0, 60 * s, 9 * s, 51 * s}, {60 * s, 0, 0, 0}, // these clocks have been set
	} {
		r := reading{asked, asked.Add(x.theirs), asked.Add(x.took)}
		if got := *r.ahead(&x.before); got != x.want {
			t.Errorf("%v: got %v", x, got)
		}
	}
}

// After many nodes have joined, those that have answered are no majority, and the last agreement counts.
func TestStarvedProcessKeepsItsTime(t *testing.T) {
	for stall := range 4 {
		synctest.Test(t, func(t *testing.T) {
			rc, c, step := New(Config{Log: slog.New(slog.DiscardHandler)}), newCrowd(t), 0
			starve := func() {
				if step++; step == stall+1 {
					time.Sleep(time.Minute)
				}
			}
			c.pass(1)
			for range 2 {
				now := momentOf(func() time.Time { starve(); return time.Now() })
				starve()
				if rc.publish(c.roll, now); rc.ClockAhead() != 0 {
					t.Errorf("after a stall at step %d, the clock counts as %v ahead", stall, rc.ClockAhead())
				}
				for i := range 2 * crowdSize {
					c.listed[engine.NodeID(fmt.Sprint("new", i))] = presence{}
				}
				c.list(c.listed)
			}
		})
	}
}
