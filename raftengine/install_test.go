package raftengine

import (
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/hashicorp/raft"
)

// pacedSnapshots calls a function before each part of a snapshot that raft sends.
type pacedSnapshots struct {
	*transport
	beforePart func(part int)
}

const (
	snapshotPartBytes = 512 << 10 // more than the transport's buffer
	snapshotParts     = 4
)

func (p pacedSnapshots) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	var parts []io.Reader
	for i := range snapshotParts {
		parts = append(parts, readerFunc(func() { p.beforePart(i) }), io.LimitReader(data, snapshotPartBytes))
	}
	return p.transport.InstallSnapshot(id, to, req, resp, io.MultiReader(parts...))
}

// readerFunc is an empty reader with a side effect.
type readerFunc func()

func (f readerFunc) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// needSnapshot starts a group of three, and returns a stopped follower that needs a snapshot from either of the others.
func (c *cluster) needSnapshot(beforePart func(part int)) (leader, follower *node) {
	for _, n := range c.option(trailingLogsOption, "0").Nodes {
		n.hooks.parts = func(p *raftParts) { p.transport = pacedSnapshots{p.transport.(*transport), beforePart} }
	}
	c.Start()
	leader = c.Leader()
	follower = c.Others(leader)[0]
	follower.Host.UntilThrough(leader.Write("first"))
	follower.Stop()
	for _, payload := range []string{"older", strings.Repeat("x", snapshotParts*snapshotPartBytes)} {
		at := leader.Write(numbered("x", 3)...)
		for _, n := range c.Others(follower) {
			n.Host.UntilThrough(at)
			n.Snapshot(payload)
		}
	}
	return leader, follower
}

// pauseFirstTransfer returns a function for needSnapshot that stops the first transfer in its middle.
func pauseFirstTransfer() (beforePart func(int), paused <-chan struct{}, resume func()) {
	var began atomic.Bool
	stopped, resumed := make(chan struct{}), make(chan struct{})
	beforePart = func(part int) {
		if part == snapshotParts/2 && !began.Swap(true) {
			close(stopped)
			<-resumed
		}
	}
	return beforePart, stopped, sync.OnceFunc(func() { close(resumed) })
}

func TestLeaderThatFreezesDuringASnapshotIsReplaced(t *testing.T) {
	withAndWithoutStock(t, 3, func(t *testing.T, c *cluster) {
		beforePart, paused, resume := pauseFirstTransfer()
		defer resume()
		l, f := c.needSnapshot(beforePart)
		f.Start()
		<-paused
		l.Cut()
		frozen := time.Now()
		next := c.Leader(c.Others(l)...)
		if took := time.Since(frozen); took >= transportTimeout { // in virtual time
			t.Errorf("the election has waited %s for the transfer", took)
		}
		f.Host.UntilThrough(next.Write("after"))
	})
}

// The heartbeats go on, and nobody campaigns.
func TestTransferWithoutBytesIsGivenUp(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		beforePart, paused, resume := pauseFirstTransfer()
		defer resume()
		_, f := c.needSnapshot(beforePart)
		f.Start()
		<-paused
		response := make(chan raft.RPCResponse, 1)
		go f.E.passToRaft(raft.RPC{Command: &raft.RequestPreVoteRequest{RPCHeader: headerOf(f)}, RespChan: response})
		c.Until("raft responds again", func() bool { return len(response) > 0 })
		if got := f.Host.Installs(); len(got) > 0 {
			t.Errorf("it has installed %v", got)
		}
	})
}

// Each pause is longer than the heartbeat timeout, and the transfer longer than the transport's timeout.
func TestSlowTransferEndsAtItsFirstTry(t *testing.T) {
	for name, harm := range map[string]func(leader, third *node){
		"the third voter campaigns": func(leader, third *node) { third.Faults.Cut(leader.ID, streamnet.BothWays) },
		"the leader has stepped down": func(leader, third *node) {
			third.Stop()
			leader.E.trans.silent.Store(true)
			time.AfterFunc(transportTimeout, func() { leader.E.trans.silent.Store(false) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				var tries atomic.Int64
				l, f := c.needSnapshot(func(part int) {
					if part == 1 {
						tries.Add(1)
					}
					if part > 0 {
						time.Sleep(transportTimeout / 2)
					}
				})
				f.Start()
				c.Until("the transfer has begun", func() bool { return tries.Load() > 0 })
				time.Sleep(time.Second)
				harm(l, c.Others(l, f)[0])
				f.Host.Until("an install", func() bool { return len(f.Host.Installs()) > 0 })
				if tries.Load() != 1 {
					t.Errorf("%d tries", tries.Load())
				}
			})
		})
	}
}

func TestIsStalled(t *testing.T) {
	const timeout = time.Second
	for state, want := range map[transferState]bool{
		{noBytesFor: timeout, noLeaderFor: timeout, othersWait: true}:     true,
		{noBytesFor: timeout - 1, noLeaderFor: timeout, othersWait: true}: false,
		{noBytesFor: timeout, noLeaderFor: timeout - 1, othersWait: true}: false,
		{noBytesFor: transportTimeout - 1, noLeaderFor: time.Hour}:        false,
		{noBytesFor: transportTimeout}:                                    true,
	} {
		if got := state.isStalled(timeout); got != want {
			t.Errorf("%+v: %v", state, got)
		}
	}
}

// raft's Shutdown waits for the former leader's transfer, which has a timeout of more than a minute.
func TestRestartOfRaftWaitsForNoPeer(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		beforePart, paused, resume := pauseFirstTransfer()
		l, f := c.needSnapshot(beforePart)
		f.Start()
		<-paused
		f.Cut()
		resume()
		l.E.logWiped(true)
		c.Until("raft has restarted", func() bool { return l.E.restarts.Load() == 1 })
		c.Leader(c.Others(f)...).Write("after")
	})
}

// raft reads the entries after its snapshot again, and the cache has them.
func TestRestartOfRaftKeepsTheMembership(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		f := c.Others(l)[0]
		f.Snapshot("state")
		l.change(engine.AddLearner, c.addStarted())
		f.Host.UntilThrough(l.Write("after"))
		want := f.E.Status().Membership
		f.E.logWiped(true)
		c.Until("raft has restarted", func() bool { return f.E.restarts.Load() == 1 })
		if got := f.E.Status().Membership; got.ID != want.ID || !got.Committed {
			t.Errorf("the membership was %+v, and is %+v", want, got)
		}
	})
}

func TestOlderSnapshotIsSentOnceIfTheNewestIsCorrupt(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l, f := c.needSnapshot(func(int) {})
		older := engine.Position(l.E.snaps.Intact()[1].Index)
		damageNewest(t, l)
		c.Others(l, f)[0].Stop()
		f.Start()
		f.Host.UntilThrough(c.Leader(l).Write("after"))
		if got := f.Host.Installs(); !slices.Equal(got, []engine.Position{older}) {
			t.Errorf("installs %v, want one at %d", got, older)
		}
	})
}

// offerSnapshot gives a follower a snapshot of five bytes, as if from the leader of the given term.
func (n *node) offerSnapshot(term uint64, last entryID, data io.Reader) <-chan raft.RPCResponse {
	req := &raft.InstallSnapshotRequest{
		RPCHeader: headerOf(n.c.Others(n)[0]), SnapshotVersion: 1, Term: term, LastLogIndex: last.Index, LastLogTerm: last.Term,
		Configuration: raft.EncodeConfiguration(configurationOf(n.c.First)), ConfigurationIndex: 1, Size: 5,
	}
	response := make(chan raft.RPCResponse, 1)
	n.E.admitOne(raft.RPC{Command: req, Reader: data, RespChan: response})
	return response
}

func TestResponseToASnapshot(t *testing.T) {
	for name, x := range map[string]struct {
		index             uint64
		data              string
		fits              bool
		success, installs bool
	}{
		"installed":             {index: 99, data: "state", fits: true, success: true, installs: true},
		"cut short":             {index: 99, data: "st", fits: true},
		"too large":             {index: 99, data: "state"},
		"too large, not needed": {index: 2, data: "state", success: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				for _, n := range c.Nodes {
					n.Config.SnapshotFits = func(engine.NodeID, int64) bool { return x.fits }
				}
				l := c.settled()
				f, term := c.Others(l)[0], l.E.ledTerm()
				r := <-f.offerSnapshot(term, entryID{Term: term, Index: x.index}, strings.NewReader(x.data))
				success := r.Response.(*raft.InstallSnapshotResponse).Success
				if installs := f.Host.Installs(); success != x.success || success != (r.Error == nil) || (len(installs) > 0) != x.installs {
					t.Errorf("success %v, error %v, installs %v", success, r.Error, installs)
				}
				if got := f.E.termAt(99); x.installs && got != term {
					t.Errorf("the term at the snapshot's index is %d", got)
				}
			})
		})
	}
}

// The sender of this snapshot no longer leads, and sends it slowly.
func TestRefusedSnapshotHoldsUpNoOtherRequest(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		for _, n := range c.Nodes {
			n.Config.SnapshotFits = func(engine.NodeID, int64) bool { return false }
		}
		l := c.settled()
		f, term := c.Others(l)[0], l.E.ledTerm()
		data, sender := io.Pipe()
		defer sender.Close()
		responses := make(chan (<-chan raft.RPCResponse), 1)
		go func() { responses <- f.offerSnapshot(term-1, entryID{Term: term - 1, Index: 99}, data) }()
		c.Until("the next request may be admitted", func() bool { return len(responses) > 0 })
		f.Host.UntilThrough(l.Write("meanwhile"))
		sender.Close()
		r := <-<-responses
		if resp := r.Response.(*raft.InstallSnapshotResponse); r.Error != nil || resp.Success || resp.Term != term {
			t.Errorf("the response is %+v, error %v", resp, r.Error)
		}
	})
}

func TestWhichSnapshotsAreNeeded(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		committed, term := l.E.fsm.through.Load(), l.E.ledTerm()
		l.Cut()
		l.Send("uncommitted")
		synctest.Wait()
		if err := l.E.store.remove(1, committed); err != nil {
			t.Fatal(err)
		}
		for last, want := range map[entryID]error{
			{Term: term, Index: committed}:         errSnapshotNotNeeded,
			{Term: term, Index: committed + 1}:     errSnapshotNotNeeded,
			{Term: term + 1, Index: committed + 1}: nil,
			{Term: term, Index: committed + 2}:     nil,
			{Index: committed + 2}:                 nil,
		} {
			if got := l.E.checkSnapshotNeeded(last); got != want {
				t.Errorf("%d is committed in term %d; a snapshot up to %+v: %v", committed, term, last, got)
			}
		}
	})
}

func TestReplicaStopsIfRaftDoesNotRestart(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n, starts := c.Nodes[0], 0
		n.hooks.tuning = func(conf *raft.Config) {
			if starts++; starts > 1 {
				conf.LocalID = ""
			}
		}
		c.settled().E.logWiped(true)
		c.Until("it has stopped", func() bool { return n.E.Status().Err != nil })
	})
}

// raft refuses it without a response.
func TestSnapshotOfAnUnknownProtocolVersion(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.settled()
		req := &raft.InstallSnapshotRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 99}, Term: n.E.ledTerm(), LastLogIndex: 1, LastLogTerm: 1}
		response := make(chan raft.RPCResponse, 1)
		n.E.admitOne(raft.RPC{Command: req, Reader: strings.NewReader(""), RespChan: response})
		if r := <-response; r.Error == nil {
			t.Errorf("the response is %+v", r.Response)
		}
	})
}

func TestFollowersOwnDelayIsNoStall(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var parts atomic.Int64
		_, f := c.needSnapshot(func(int) { parts.Add(1) })
		var d delay
		release := d.arm("Create", 1)
		time.AfterFunc(2*transportTimeout, func() { release() })
		f.hooks.parts = func(p *raftParts) { p.snapshots = stalledSnapshots{p.snapshots, &d} }
		f.Start()
		f.Host.Until("an install", func() bool { return len(f.Host.Installs()) > 0 })
		if parts.Load() != snapshotParts {
			t.Errorf("%d parts were sent, of %d", parts.Load(), snapshotParts)
		}
	})
}
