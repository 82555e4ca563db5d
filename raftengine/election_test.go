package raftengine

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage/memfs"
)

// startOnFaultyDisks returns the leader of a group that is idle.
func (c *cluster) startOnFaultyDisks() *node {
	for _, n := range c.Nodes {
		n.Config.FS, n.Config.Dir, n.Config.DiskFaults = memfs.New(), "replica", engine.NewDiskFaults()
		if err := n.Config.FS.Mkdir(n.Config.Dir, 0o700); err != nil {
			c.T.Fatal(err)
		}
	}
	c.Start()
	l := c.Leader()
	l.Write("a")
	time.Sleep(10 * time.Second)
	return l
}

func TestElectionEndsOnSlowDisks(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	for name, tc := range map[string]struct {
		syncs []time.Duration // of the followers
		terms engine.Term
	}{
		"300 ms":            {[]time.Duration{300 * ms, 300 * ms}, 1},
		"1 s":               {[]time.Duration{s, s}, 1},
		"five voters":       {[]time.Duration{300 * ms, 400 * ms, 500 * ms, 600 * ms}, 3},
		"one is slow":       {[]time.Duration{0, s}, 3},
		"longer than hangs": {[]time.Duration{3 * s, 3 * s}, 3},
	} {
		for how, fail := range map[string]func(*node){"killed": (*node).kill, "silent": (*node).Cut} {
			t.Run(name+", "+how, func(t *testing.T) {
				bubble(t, len(tc.syncs)+1, func(t *testing.T, c *cluster) {
					l := c.startOnFaultyDisks()
					term, others := l.E.Status().Term, c.inTurn(l)
					for i, n := range others {
						n.Config.DiskFaults.Set(engine.DiskFault{Slow: tc.syncs[i]})
						defer n.Config.DiskFaults.Set(engine.DiskFault{})
					}
					fail(l)
					time.Sleep(20 * slices.Max(tc.syncs))
					next := c.Leader(others...)
					for range 5 {
						next.Write("b")
					}
					// Two replicas may ask for pre-votes at the same moment, which costs a term.
					if used := next.E.Status().Term - term; used > tc.terms+1 || how == "killed" && used > tc.terms {
						t.Errorf("it took %d terms:\n%s", used, c.Describe())
					}
				})
			})
		}
	}
}

func TestElectionWaitsOnlyForVotersThatAnsweredThePreVote(t *testing.T) {
	for _, preVote := range []error{nil, errSilent} {
		synctest.Test(t, func(t *testing.T) {
			el := newElection()
			el.lastWrite = time.Second
			_ = el.askPreVote("b", 2, func() error { return preVote })
			_ = el.ask("b", 2, func() bool { return true }, func() error {
				time.Sleep(time.Second)
				if got := el.isUnderWay(raft.Candidate); got != (preVote == nil) {
					t.Errorf("after a pre-vote with the error %v, the election is held: %t", preVote, got)
				}
				return nil
			})
		})
	}
}

func TestLongPartitionLeavesTheElectionTimeout(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.startOnFaultyDisks()
		for _, n := range c.Nodes {
			n.Cut()
		}
		time.Sleep(2 * time.Minute)
		for _, n := range c.Nodes {
			if got := n.E.raft.Load().ReloadableConfig().ElectionTimeout; got != n.E.set.election {
				t.Errorf("%s has an election timeout of %v", n.ID, got)
			}
			n.Heal()
		}
		c.Leader().Write("b")
	})
}

func TestVoteOutlivesARestart(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.startOnFaultyDisks()
		term := l.E.Status().Term
		c.Close()
		l.Start()
		voted, _ := l.E.disk.GetUint64(keyLastVoteTerm)
		candidate, _ := l.E.disk.Get(keyLastVoteCand)
		if voted != uint64(term) || string(candidate) != string(l.ID) {
			t.Errorf("the leader of term %d has voted for %q in term %d", term, candidate, voted)
		}
	})
}

// voteWriteFault fails the write of a term or a vote with a given number, as a power cut does. The store calls the backend no more after that.
type voteWriteFault struct {
	backend
	countdown *atomic.Int64 // the write that takes it to 0 fails
}

func (b voteWriteFault) check(key []byte) error {
	if slices.ContainsFunc([][]byte{keyCurrentTerm, keyLastVoteTerm, keyLastVoteCand}, func(k []byte) bool { return bytes.Equal(k, key) }) && b.countdown.Add(-1) == 0 {
		return errNoPower
	}
	return nil
}

func (b voteWriteFault) Set(key, value []byte) error {
	if err := b.check(key); err != nil {
		return err
	}
	return b.backend.Set(key, value)
}

func (b voteWriteFault) SetUint64(key []byte, value uint64) error {
	if err := b.check(key); err != nil {
		return err
	}
	return b.backend.SetUint64(key, value)
}

// campaign makes a replica campaign without pre-votes, as when it finds the leader's port closed.
func (n *node) campaign() {
	n.E.passToRaft(raft.RPC{Command: newTimeoutNow(), RespChan: make(chan raft.RPCResponse, 1)})
}

// grantsVoteWithoutLog reports whether a replica votes in its present term for a candidate whose log is empty.
func (n *node) grantsVoteWithoutLog(candidate engine.NodeID) bool {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate), Addr: []byte(candidate)}
	response := make(chan raft.RPCResponse, 1)
	n.E.admitOne(raft.RPC{Command: &raft.RequestVoteRequest{RPCHeader: header, Term: n.E.store.term.Load(), LeadershipTransfer: true}, RespChan: response})
	return (<-response).Response.(*raft.RequestVoteResponse).Granted
}

// raft repeats a stored vote without comparing logs. So the previous candidate must not pass for that of the new term.
func TestInterruptedVoteGoesToNobodyElse(t *testing.T) {
	for _, store := range []string{storeBolt, storeWAL} {
		for write := range int64(3) {
			t.Run(fmt.Sprint(store, write), func(t *testing.T) {
				bubble(t, 2, func(t *testing.T, c *cluster) {
					var countdown atomic.Int64
					for _, n := range c.Nodes {
						n.hooks.backend = func(b backend) backend { return voteWriteFault{b, &countdown} }
					}
					c.option(logStoreOption, store).Start()
					l := c.Leader()
					voter := c.Others(l)[0]
					l.Write("first")
					l.Stop()
					countdown.Store(write + 1)
					voter.campaign()
					<-voter.E.Done()
					voter.Down()
					voter.Start()
					if got, want := voter.grantsVoteWithoutLog(l.ID), write == 0; got != want { // without the new term, the previous vote stands
						t.Errorf("it votes for its previous candidate: %v", got)
					}
				})
			})
		}
	}
}
