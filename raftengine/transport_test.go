package raftengine

import (
	"cmp"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/repair"
	"github.com/hashicorp/raft"
)

// scriptedNet is raft's network transport. Each request has the same result.
type scriptedNet struct {
	*raft.NetworkTransport
	takes   time.Duration
	success bool
	err     error
	sent    int
}

func (n *scriptedNet) send() error {
	n.sent++
	time.Sleep(n.takes)
	return n.err
}

func (n *scriptedNet) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	return n.send()
}

func (n *scriptedNet) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return make(stubPipeline), n.send()
}

func (n *scriptedNet) RequestVote(raft.ServerID, raft.ServerAddress, *raft.RequestVoteRequest, *raft.RequestVoteResponse) error {
	return n.send()
}

func (n *scriptedNet) RequestPreVote(_ raft.ServerID, _ raft.ServerAddress, _ *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	resp.Granted = n.success
	return n.send()
}

func (n *scriptedNet) TimeoutNow(raft.ServerID, raft.ServerAddress, *raft.TimeoutNowRequest, *raft.TimeoutNowResponse) error {
	return n.send()
}

func (n *scriptedNet) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, _ io.Reader) error {
	resp.Success = n.success
	return n.send()
}

// newScriptedTransport returns the transport of a replica in term 3, without a raft. Its peer is "b".
func newScriptedTransport() (*transport, *scriptedNet) {
	network := &scriptedNet{}
	t := &transport{
		net: network, lostEnd: new(repair.LostEnd), raft: new(atomic.Pointer[raft.Raft]), election: newElection(), layer: newBareLayer(),
		peers: newPeers(nil), logEnd: newLogEnd(), log: slog.New(slog.DiscardHandler), confs: &configHistory{}, closed: make(chan struct{}),
		durableIndex: new(store).durableIndex, ledTerm: func() uint64 { return 3 },
	}
	t.gate = newGate(t.closed)
	t.confs.reset(1, raft.Configuration{Servers: []raft.Server{{ID: "a"}, {ID: "b"}}})
	return t, network
}

// transportCalls has each kind of request that raft sends.
var transportCalls = map[string]func(*transport) error{
	"entries": func(t *transport) error {
		return t.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7}, new(raft.AppendEntriesResponse))
	},
	"pipeline": func(t *transport) error {
		p, err := t.AppendEntriesPipeline("b", "b")
		if err != nil {
			return err
		}
		return p.Close()
	},
	"vote": func(t *transport) error {
		return t.RequestVote("b", "b", &raft.RequestVoteRequest{Term: 3}, new(raft.RequestVoteResponse))
	},
	"pre-vote": func(t *transport) error {
		return t.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{Term: 4}, new(raft.RequestPreVoteResponse))
	},
	"transfer": func(t *transport) error {
		return t.TimeoutNow("b", "b", newTimeoutNow(), new(raft.TimeoutNowResponse))
	},
	"snapshot": func(t *transport) error {
		req := &raft.InstallSnapshotRequest{Term: 3, LastLogIndex: 7, LastLogTerm: 2, Size: 100}
		return t.InstallSnapshot("b", "b", req, new(raft.InstallSnapshotResponse), nil)
	},
}

func TestWhichRequestsAreNotSent(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		emptied := c.add("", nil)
		emptied.Start()
		fitsUpTo := func(most int64) func(*transport) {
			return func(t *transport) {
				t.snapshotFits = func(id engine.NodeID, bytes int64) bool { return id == "b" && bytes <= most }
			}
		}
		for name, state := range map[string]struct {
			enter  func(*transport)
			errs   map[string]error
			others error
		}{
			"silent": {enter: func(t *transport) { t.silent.Store(true) }, others: errSilent},
			"storage hangs until the end": {
				func(t *transport) { t.gate.set(true); close(t.closed) }, map[string]error{"pre-vote": errStorageHangs}, errStopped,
			},
			"the log is lost": {
				func(t *transport) { t.lostEnd = emptied.E.trans.lostEnd }, map[string]error{"vote": errEndLost, "pre-vote": errEndLost}, nil,
			},
			"the state is wrong":       {func(t *transport) { t.withhold = func() bool { return true } }, map[string]error{"snapshot": errWithheld}, nil},
			"the state is right":       {enter: func(t *transport) { t.withhold = func() bool { return false } }},
			"the follower has no room": {fitsUpTo(99), map[string]error{"snapshot": errNoRoom}, nil},
			"the follower has room":    {enter: fitsUpTo(100)},
		} {
			for kind, call := range transportCalls {
				trans, network := newScriptedTransport()
				state.enter(trans)
				want := cmp.Or(state.errs[kind], state.others)
				if err := call(trans); !errors.Is(err, want) || (network.sent == 1) != (want == nil) {
					t.Errorf("%s: %s: %v, want %v; sent %d times", name, kind, err, want, network.sent)
				}
			}
		}
	})
}

func TestNetworkErrorsReachRaft(t *testing.T) {
	for kind, call := range transportCalls {
		trans, network := newScriptedTransport()
		network.err = syscall.ECONNREFUSED
		if err := call(trans); !errors.Is(err, network.err) || network.sent != 1 {
			t.Errorf("%s: %v; sent %d times", kind, err, network.sent)
		}
	}
}

// With option stock, nothing would end the pause when the follower restarts and forgets the commit index.
func TestStockPausesNoReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for stock, want := range map[bool]error{false: raft.ErrPipelineReplicationNotSupported, true: nil} {
			trans, _ := newScriptedTransport()
			trans.stock = stock
			trans.logEnd.appending(7)
			trans.peers.answered("b", &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, LeaderCommitIndex: 7}, &raft.AppendEntriesResponse{Term: 3, Success: true}, 0)
			if err := transportCalls["pipeline"](trans); !errors.Is(err, want) {
				t.Errorf("stock %t: %v", stock, err)
			}
		}
	})
}

func TestVoteIsAskedAgainForEachPooledConnection(t *testing.T) {
	for _, closed := range []error{io.EOF, net.ErrClosed, syscall.ECONNRESET, syscall.EPIPE} {
		for stock, want := range map[bool]int{false: pooledConnsMax + 1, true: 1} {
			for _, kind := range []string{"vote", "pre-vote"} {
				trans, network := newScriptedTransport()
				trans.stock, network.err = stock, &net.OpError{Err: closed}
				if err := transportCalls[kind](trans); !errors.Is(err, closed) || network.sent != want {
					t.Errorf("%s, stock %t: %v; sent %d times, want %d", kind, stock, err, network.sent, want)
				}
			}
		}
	}
}

// A request holds the election timer, so one of an earlier campaign would delay the present one.
func TestVoteThatTimedOutIsAskedAgainOnlyDuringItsCampaign(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		followers := c.Others(c.settled())
		follower, candidate := followers[0].E, followers[1].E
		followers[1].Cut()
		c.Until("it campaigns", func() bool { return candidate.raft.Load().State() == raft.Candidate })
		term := candidate.raft.Load().CurrentTerm()
		for name, x := range map[string]struct {
			sender *replica
			term   uint64
			stock  bool
			want   int
		}{
			"a candidate":     {candidate, term, false, 2},
			"with stock":      {candidate, term, true, 1},
			"in a later term": {candidate, term - 1, false, 1},
			"a follower":      {follower, term, false, 1},
		} {
			trans, network := newScriptedTransport()
			trans.raft, trans.stock, trans.election.lastAnswer["b"] = &x.sender.raft, x.stock, transportTimeout
			network.takes, network.err = transportTimeout, os.ErrDeadlineExceeded
			if _ = trans.RequestVote("b", "b", &raft.RequestVoteRequest{Term: x.term}, new(raft.RequestVoteResponse)); network.sent != x.want {
				t.Errorf("%s: sent %d times, want %d", name, network.sent, x.want)
			}
		}
	})
}

func TestOnlyAGrantedPreVoteHoldsTheElectionTimer(t *testing.T) {
	for name, c := range map[string]struct {
		granted, stock, holds bool
		err                   error
	}{
		"granted":    {granted: true, holds: true},
		"refused":    {},
		"failed":     {granted: true, err: io.ErrUnexpectedEOF},
		"with stock": {granted: true, stock: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			trans, network := newScriptedTransport()
			var held atomic.Bool
			trans.stock, trans.election.holdTimer, network.success, network.err = c.stock, held.Store, c.granted, c.err
			if _ = transportCalls["pre-vote"](trans); held.Load() != c.holds {
				t.Errorf("%s: the timer is held: %t", name, held.Load())
			}
		})
	}
}

func TestOnlyAnInstalledSnapshotCounts(t *testing.T) {
	for name, c := range map[string]struct {
		success bool
		err     error
		want    uint64
	}{
		"installed": {success: true, want: 7},
		"refused":   {},
		"failed":    {success: true, err: io.ErrUnexpectedEOF},
	} {
		trans, network := newScriptedTransport()
		network.success, network.err = c.success, c.err
		_ = transportCalls["snapshot"](trans)
		if match, kept := trans.peers.copyOf("b").match, trans.peers.keepFrom(7); match != c.want || kept != c.want {
			t.Errorf("%s: the follower has %d entries, and the leader keeps its log from %d", name, match, kept)
		}
	}
}

func TestOnlyARepeatedSnapshotWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for stock, pauses := range map[bool][]time.Duration{false: {0, installPauseFirst}, true: {0, 0}} {
			var log lineLog
			trans, network := newScriptedTransport()
			trans.stock, trans.log, network.success = stock, slog.New(slog.NewTextHandler(&log, nil)), true
			for i, want := range pauses {
				began := time.Now()
				err := transportCalls["snapshot"](trans)
				if warned := strings.Contains(log.take(), "asks again"); err != nil || time.Since(began) != want || warned != (want > 0) {
					t.Errorf("stock %t, transfer %d: %v after %s; warned: %t", stock, i+1, err, time.Since(began), warned)
				}
			}
		}
	})
}
