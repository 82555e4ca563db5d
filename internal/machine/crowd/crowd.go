// Package crowd plays the clients of a machine under test. It decides who sends each command, and when a
// caller ends or gives up a call. The decisions depend only on a seed, the commands' numbers and times, and
// on which commands wait. They do not depend on batches, so all replicas see the same.
package crowd

import (
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/fsm"
)

// A Crowd is a few callers. When one ends, a new one takes its seat. A copy of a Crowd continues like the
// original. The zero value is for machines without callers: it leaves commands as they are.
type Crowd struct {
	active bool
	seed   uint64
	seats  [len(names)]seat
}

var names = [...]string{"alice", "bob", "alice", ""}

// A seat has the ID of a caller, and the last of its commands that returned fsm.Later. Both may be 0.
type seat struct{ caller, call uint64 }

// New returns the crowd for a machine with the given capabilities.
func New(has fsm.Capabilities, seed uint64) Crowd { return Crowd{active: has.Callers, seed: seed} }

// Run gives callers to the entries, and passes them to "apply" in batches, with ticks for notices between
// them. So the last batch is never a tick. The parameter "now" is the time of the machine's last batch.
func (c *Crowd) Run(entries []fsm.Entry, now int64, apply func(fsm.Batch) ([]fsm.Result, error)) error {
	entries = slices.Clone(entries)
	from := 0
	for i := range entries {
		e := &entries[i]
		if random := c.noticesBefore(e.Index); random != nil && e.Time > now {
			if err := c.send(entries[from:i:i], apply); err != nil {
				return err
			}
			if _, err := apply(fsm.Batch{Time: e.Time, Notices: c.notices(random)}); err != nil {
				return err
			}
			from = i
		}
		if now = e.Time; c.active {
			e.Caller = c.Caller(e.Index)
		}
	}
	return c.send(entries[from:], apply)
}

func (c *Crowd) send(entries []fsm.Entry, apply func(fsm.Batch) ([]fsm.Result, error)) error {
	if len(entries) == 0 {
		return nil
	}
	results, err := apply(fsm.Batch{Entries: entries, Time: entries[len(entries)-1].Time})
	if err != nil {
		return err
	}
	for i, e := range entries {
		for k := range c.seats {
			if c.seats[k].caller == e.Caller.ID && e.Caller.ID != 0 && results[i].Err == fsm.Later {
				c.seats[k].call = e.Index
			}
		}
	}
	return nil
}

// Caller returns who sends the next command. Some commands have no caller.
func (c *Crowd) Caller(index uint64) fsm.Caller {
	random := rand.New(rand.NewPCG(c.seed, 2*index))
	if !c.active || random.IntN(10) == 0 {
		return fsm.Caller{}
	}
	k := random.IntN(len(c.seats))
	if c.seats[k].caller == 0 {
		c.seats[k].caller = index
	}
	return fsm.Caller{ID: c.seats[k].caller, Name: names[k]}
}

// noticesBefore returns the source of the notices before a command, or nil if it has none. A short run
// needs many notices. In a long one they become rare, so that batches and queues grow long too.
func (c *Crowd) noticesBefore(index uint64) *rand.Rand {
	if !c.active {
		return nil
	}
	oneIn := 8
	if index > 1000 {
		oneIn = 256
	}
	if random := rand.New(rand.NewPCG(c.seed, 2*index+1)); random.IntN(oneIn) == 0 {
		return random
	}
	return nil
}

func (c *Crowd) notices(random *rand.Rand) []fsm.Notice {
	all := []fsm.Notice{c.notice(random)}
	for random.IntN(4) == 0 {
		all = append(all, c.notice(random))
	}
	return all
}

const (
	unknownKind   = 200
	unknownNumber = 1 << 52
)

func (c *Crowd) notice(random *rand.Rand) fsm.Notice {
	s, other := &c.seats[random.IntN(len(c.seats))], c.seats[random.IntN(len(c.seats))]
	was := *s
	switch n := random.IntN(16); {
	case n == 0:
		clear(c.seats[:])
		return fsm.Notice{Kind: fsm.AllCallersEnded}
	case n == 1:
		return fsm.Notice{Kind: unknownKind, Caller: was.caller, Call: was.call}
	case was.caller == 0:
		return fsm.Notice{Kind: fsm.CallerEnded, Caller: unknownNumber}
	case n == 2: // a client may name any call
		return fsm.Notice{Kind: fsm.CallGivenUp, Caller: was.caller, Call: max(other.call, 1)}
	case n < 9 && was.call != 0:
		s.call = 0
		return fsm.Notice{Kind: fsm.CallGivenUp, Caller: was.caller, Call: was.call}
	}
	*s = seat{}
	return fsm.Notice{Kind: fsm.CallerEnded, Caller: was.caller}
}
