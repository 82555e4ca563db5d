package raftengine

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/hashicorp/raft"
)

// A random search for mistakes in how the engine and raft's goroutines meet. Each round delays one call that raft makes
// to the stores or the transport while leaders change, or cuts the power between two writes of a vote. The seed fixes
// the rounds, but not the order of goroutines.

var stallSeeds = flag.Int("stall-seeds", 300, "how many seeds TestStalls_long runs")

const quickStallSeeds = 24

func TestStalls_extended(t *testing.T) { searchStalls(t, 0, quickStallSeeds/race.Fewer) }

func TestStalls_long(t *testing.T) { searchStalls(t, quickStallSeeds, *stallSeeds/race.Fewer) }

func searchStalls(t *testing.T, first, count int) {
	hits := 0
	for seed := first; seed < first+count && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, []int{5, 5, 3}[seed%3], func(t *testing.T, c *cluster) {
				r := newStallRun(c, uint64(seed))
				for round := 0; round < 12 && !t.Failed(); round++ {
					r.round()
				}
				hits += r.hits
				r.finish()
			})
		})
	}
	if t.Logf("%d calls were stalled", hits); hits == 0 && count > 0 {
		t.Error("no call was stalled")
	}
}

// stallRun is one seed.
type stallRun struct {
	witness
	rng       *rand.Rand
	stalls    map[*node]*delay
	powerCuts map[*node]*atomic.Int64 // see voteWriteFault
	hits      int
	open      []openProposal
	newest    engine.Position            // of the acknowledged commands
	applied   map[engine.Position]string // by any replica

	mu       sync.Mutex
	previous map[entryID]entryID // for each entry that any replica has stored, the one before it
	votes    map[vote]bool       // that raft has begun to store
}

type openProposal struct {
	host *enginerig.Recorder
	ref  uint64
	data string
}

type vote struct {
	voter, candidate engine.NodeID
	term             uint64
}

const stallTimeout = 200 * time.Millisecond // of heartbeats and elections

func newStallRun(c *cluster, seed uint64) *stallRun {
	r := &stallRun{
		witness: witness{cluster: c}, rng: rand.New(rand.NewPCG(seed, 2)), stalls: map[*node]*delay{}, powerCuts: map[*node]*atomic.Int64{},
		applied: map[engine.Position]string{}, previous: map[entryID]entryID{}, votes: map[vote]bool{},
	}
	store := []string{storeJournal, storeJournal, storeBolt, storeWAL}[seed%4]
	c.option(logStoreOption, store).option(stockOption, fmt.Sprint(store == storeBolt && r.oneIn(2))).option(trailingLogsOption, "0")
	c.option(heartbeatOption, stallTimeout.String()).option(electionOption, stallTimeout.String())
	for _, n := range c.Nodes {
		s, countdown := new(delay), new(atomic.Int64)
		r.stalls[n], r.powerCuts[n] = s, countdown
		n.hooks.backend = func(b backend) backend { return voteWriteFault{b, countdown} }
		n.hooks.parts = func(p *raftParts) {
			onVote := func(term uint64, candidate string) { r.noteVote(vote{n.ID, engine.NodeID(candidate), term}) }
			*p = raftParts{
				stalledLog{p.log.(raftLog), s, r.checkAppend}, stalledStable{p.stable.(raftStable), s, onVote},
				stalledSnapshots{p.snapshots, s}, stalledTransport{p.transport.(*transport), s},
			}
		}
	}
	c.Start()
	return r
}

func (r *stallRun) oneIn(n int) bool { return r.rng.IntN(n) == 0 }

func (r *stallRun) anyOf(nodes []*node) *node { return nodes[r.rng.IntN(len(nodes))] }

func (r *stallRun) round() {
	leader := r.Leader()
	if r.work(); r.oneIn(4) {
		r.interruptVote(r.anyOf(r.Others(leader)))
	} else if r.oneIn(4) {
		r.stallCall(r.anyOf(r.Nodes))
	} else {
		r.stallCall(leader)
	}
	for _, n := range r.Nodes {
		n.Heal()
		r.checkApplied(n)
		if err := n.E.Status().Err; err != nil {
			r.T.Fatalf("%s has stopped: %v", n.ID, err)
		}
	}
}

// stallCall delays a call of one replica. Meanwhile the replica may be in a minority, and may return before the rest of that minority.
func (r *stallRun) stallCall(victim *node) {
	minority := []*node{victim}
	if len(r.Nodes) > 3 && !r.oneIn(4) {
		minority = append(minority, r.anyOf(r.Others(victim)))
	}
	majority := r.Others(minority...)
	if !r.oneIn(5) {
		for _, a := range minority {
			for _, b := range majority {
				a.Faults.Cut(b.ID, streamnet.BothWays)
			}
		}
	}
	r.work()
	release := r.stalls[victim].arm(stallKinds[r.rng.IntN(len(stallKinds))], 1+r.rng.IntN(4))
	r.work()
	if r.oneIn(3) {
		r.anyOf(majority).campaign()
	}
	time.Sleep(time.Duration(r.rng.IntN(6)) * stallTimeout)
	r.work()
	if r.oneIn(3) {
		r.compact(majority)
	}
	if victim.Heal(); r.oneIn(3) {
		minority[len(minority)-1].Heal()
	}
	time.Sleep(time.Duration(1+r.rng.IntN(3)) * stallTimeout)
	r.work()
	if release() {
		r.hits++
	}
	r.work()
}

// interruptVote cuts a replica's power at one of the writes of an election, and starts it again.
func (r *stallRun) interruptVote(victim *node) {
	r.powerCuts[victim].Store(1 + r.rng.Int64N(3))
	r.anyOf(r.Nodes).campaign()
	r.work()
	r.checkApplied(victim)
	_ = victim.E.Close(context.Background()) // it has failed, unless the election passed it by
	victim.Down()
	r.powerCuts[victim].Store(0)
	_ = os.Remove(filepath.Join(victim.Config.Dir, commitNoteFile)) // it is never synced
	victim.Cut()
	victim.Start()
	for _, n := range r.Others(victim) {
		if v := (vote{victim.ID, n.ID, victim.E.store.term.Load()}); victim.grantsVoteWithoutLog(n.ID) && !r.hasVoted(v) {
			r.T.Errorf("after a power cut, %s repeats a vote for %s that it has never given in term %d", v.voter, v.candidate, v.term)
		}
	}
}

// work writes and reads through each replica that takes itself for the leader, and reads through the others. It waits for no outcome of a write.
func (r *stallRun) work() {
	for range 1 + r.rng.IntN(2) {
		for _, n := range r.Nodes {
			if n.E.Status().Role != engine.RoleLeader {
				r.readAtFollower(n)
				continue
			}
			r.number++
			data := fmt.Sprint("c", r.number)
			r.open = append(r.open, openProposal{n.Host, n.Send(data)[0], data})
			r.collectOutcomes()
			if at, err := n.E.ReadIndex(n.ctx(5 * time.Millisecond)); err == nil && at < r.newest {
				r.T.Errorf("%s confirms a read at %d, after a command at %d was acknowledged", n.ID, at, r.newest)
			}
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// readAtFollower does not wait for the read.
func (r *stallRun) readAtFollower(n *node) {
	if n.E.set.stock {
		return
	}
	r.collectOutcomes()
	acked := r.newest
	followerReplica{n.E}.ReadIndexAtFollower(func(at engine.Position, err error) {
		if err == nil && at < acked {
			r.T.Errorf("follower %s confirms a read at %d, after a command at %d was acknowledged", n.ID, at, acked)
		}
	})
}

// compact makes replicas that are behind need a snapshot.
func (r *stallRun) compact(nodes []*node) {
	for range 2 {
		r.work()
		for _, n := range nodes {
			n.trySnapshot()
		}
	}
}

func (r *stallRun) collectOutcomes() {
	r.open = slices.DeleteFunc(r.open, func(p openProposal) bool {
		o, ok := p.host.Outcome(p.ref)
		switch {
		case !ok:
		case o.Err == nil:
			r.newest = max(r.newest, o.Position)
			r.noteApplied("the proposer", o.Position, p.data)
		case engine.HappenedOf(o.Err) == engine.No:
			r.never = append(r.never, p.data)
		}
		return ok
	})
}

func (r *stallRun) noteApplied(by engine.NodeID, at engine.Position, data string) {
	if other, ok := r.applied[at]; ok && other != data {
		r.T.Errorf("%s has %s at position %d, where another has %s", by, data, at, other)
	}
	r.applied[at] = data
}

func (r *stallRun) checkApplied(n *node) {
	for _, e := range n.Host.Told().Entries {
		r.noteApplied(n.ID, e.Position, string(e.Data))
	}
}

// checkAppend checks Raft's Log Matching Property. A replica that breaks it may later apply what was never committed.
func (r *stallRun) checkAppend(previous entryID, logs []*raft.Log) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range logs {
		id := entryID{Term: l.Term, Index: l.Index}
		if previous.Index == id.Index-1 { // after a start on a snapshot alone, the store does not know that entry
			if other, ok := r.previous[id]; ok && other != previous {
				r.T.Errorf("entry %+v follows %+v in one log, and %+v in another", id, previous, other)
			}
			r.previous[id] = previous
		}
		previous = id
	}
}

func (r *stallRun) noteVote(v vote) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.votes[v] = true
}

func (r *stallRun) hasVoted(v vote) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.votes[v]
}

// finish requires that each replica's state has exactly the commands that any replica has applied.
func (r *stallRun) finish() {
	for tries := 0; !r.write(r.Leader(), 1); tries++ {
		if tries == 10 {
			r.T.Fatalf("a healthy group takes no write\n%s", r.Describe())
		}
	}
	last := r.acked[len(r.acked)-1]
	for _, n := range r.Nodes {
		n.Host.Until(string(n.ID)+" has the last command", func() bool {
			_, commands, _ := n.state()
			return slices.Contains(commands, last)
		})
		r.checkApplied(n)
	}
	r.collectOutcomes()
	var want []string
	for _, at := range slices.Sorted(maps.Keys(r.applied)) {
		want = append(want, r.applied[at])
		if slices.Contains(r.never, r.applied[at]) {
			r.T.Errorf("%s was applied, but its outcome said that it did not happen", r.applied[at])
		}
	}
	for _, n := range r.Nodes {
		_, got, err := n.state()
		if got = slices.DeleteFunc(got, func(s string) bool { return s == "" }); err != nil || !slices.Equal(got, want) {
			r.T.Errorf("%s has %v, error %v; want %v", n.ID, got, err, want)
		}
	}
}
