package bench

import (
	"errors"
	"os"
	"runtime"
	"testing"
	"time"
)

// turn is a request to drive a target for some time.
type turn struct {
	Clients int
	Length  time.Duration
	WarmUp  bool // prepare the target for such turns, and measure nothing
}

// A player runs the turns of one target, in this process or in another.
type player func(*testing.B, turn) round

// player starts a target in this process.
func (t Table) player(b *testing.B, n Named) player {
	n = n.started(b)
	return func(b *testing.B, tn turn) round {
		play := func() round {
			rest(b, n)
			defer runtime.GC() // otherwise an unfinished collection would slow the other target's turn down
			return drive(b, n.Target, tn.Clients, t.Command, after(tn.Length))
		}
		if !tn.WarmUp {
			return play()
		}
		if f, ok := n.Target.(Filler); ok {
			if err := f.FillLog(); err != nil {
				b.Fatalf("%s: %v", n.Name, err)
			}
		}
		warmUp(play)
		return round{}
	}
}

// warmUp runs turns that are not measured, until the heap hardly grows any more. Before that, a
// large part of the time is spent on the first access to each new page of memory.
func warmUp(play func() round) {
	var m runtime.MemStats
	for range 10 {
		before := m.HeapSys
		play()
		runtime.ReadMemStats(&m)
		if m.HeapSys <= before+before/20 {
			return
		}
	}
}

func rest(b *testing.B, n Named) {
	if r, ok := n.Target.(Rester); ok {
		if err := r.Rest(); err != nil {
			b.Fatalf("%s: %v", n.Name, err)
		}
	}
}

// referenceEnv has the table's title in the child process that runs its reference.
const referenceEnv = "DIARCHY_CHILD_RUNS_REFERENCE"

// startReference starts the table's reference. In the child process, it answers the parent's requests
// and returns nil.
func (t Table) startReference(b *testing.B) player {
	if !t.OwnProcess || runtime.GOOS == "windows" { // Windows cannot pass the pipes to a child
		return t.player(b, t.Reference)
	}
	if title, ok := os.LookupEnv(referenceEnv); ok {
		if title == t.Title {
			play := t.player(b, t.Reference)
			answerParent(func(tn turn) sentRound {
				r := play(b, tn)
				return sentRound{r.ops, r.rate, r.p50}
			})
		}
		return nil
	}
	c, err := startChild(b.Name(), referenceEnv+"="+t.Title)
	if err != nil {
		b.Fatal(err)
	}
	endWith(b, c.stop)
	return func(b *testing.B, tn turn) round {
		var r sentRound
		if err := c.ask(tn, &r); err != nil {
			b.Fatalf("ask the process of %s for a turn: %v", t.Reference.Name, errors.Join(err, c.stop()))
		}
		return round{ops: r.Ops, rate: r.Rate, p50: r.P50}
	}
}

// sentRound has the fields of a round that a table needs.
type sentRound struct {
	Ops  int
	Rate float64
	P50  time.Duration
}
