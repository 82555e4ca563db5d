package vsrengine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// queued returns the size of the longer of a peer's two queues.
func (n *node) queued(to engine.NodeID) (most int) {
	k := n.E.hub.link(to)
	for _, l := range []*lane{k.control, k.bulk} {
		l.mu.Lock()
		most = max(most, l.bytes)
		l.mu.Unlock()
	}
	return most
}

// TestFrozenFollower: a follower stops reading from its connections. The leader's queue
// for this follower stays within its limit, and the other replicas are not affected.
// Later the follower catches up.
func TestFrozenFollower(t *testing.T) {
	t.Parallel()
	bubble(t, 3, func(t *testing.T, c *cluster) {
		for _, n := range c.Nodes {
			n.Config.Durability = "memory" // this test is not about disks
		}
		c.Start()
		lead := c.Leader()
		n := c.Others(lead)[0]
		lead.Write("a")
		for _, o := range c.Others(n) {
			o.Faults.Cut(n.ID, streamnet.ToNode)
		}
		big := strings.Repeat("x", 900<<10)
		most := 0
		for range 42 {
			lead.Write(big)
			most = max(most, lead.queued(n.ID))
		}
		if most > laneBytesMax || most < laneBytesMax/2 {
			t.Errorf("at most %d bytes were queued for the follower, with a limit of %d", most, laneBytesMax)
		}
		time.Sleep(2 * writeTimeout) // until the leader's write has timed out and the connection is dropped
		lead.Write(big)
		c.Until("the follower's queue is short", func() bool { return lead.queued(n.ID) <= laneBytesDown })
		for _, o := range c.Others(n) {
			o.Heal()
		}
		n.Host.UntilThrough(lead.Write("b"))
	})
}

// TestReceiveQueueIsBounded: if messages arrive faster than the loop handles them, the
// replica drops and counts the messages beyond the limit.
func TestReceiveQueueIsBounded(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		lead := c.Leader()
		n := c.Others(lead)[0]
		gate, begun := make(chan struct{}), make(chan struct{})
		n.E.enqueue(func() { close(begun); <-gate })
		<-begun
		const size = 1 << 20
		for range 100 {
			n.E.receive(lead.ID, []vsrwire.Item{{Group: c.Identity.ID, Message: &vsr.Message{Kind: vsr.Commit, From: lead.E.id, To: n.E.id}, Bytes: size}})
		}
		n.E.mail.mu.Lock()
		bytes, messages := n.E.mail.bytes, len(n.E.mail.messages)
		n.E.mail.mu.Unlock()
		if bytes > mailBytesMax || messages < mailBytesMax/size/2 {
			t.Errorf("%d messages of %d bytes wait", messages, bytes)
		}
		if dropped := n.E.counts.receiveDropped.Load(); dropped < 100-mailBytesMax/size {
			t.Errorf("%d were counted as dropped", dropped)
		}
		close(gate)
		n.Host.UntilThrough(c.Leader().Write("a"))
	})
}

// TestFullQueueRefusesProposals: a full queue refuses further proposals at once. The
// earlier ones are committed, and then the queue accepts proposals again.
func TestFullQueueRefusesProposals(t *testing.T) {
	for _, bytes := range []bool{false, true} {
		withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
			for _, n := range l.Nodes {
				if n.Config.QueueMax = 10; bytes {
					n.Config.QueueMax, n.Config.QueueBytesMax = 0, 60
				}
			}
			l.Start()
			lead := l.Leader()
			for range 20 {
				var batch []engine.Proposal
				first := l.Ref + 1
				for range 30 {
					l.Ref++
					l.sent[l.Ref] = fmt.Sprintf("c%d%s", l.Ref, strings.Repeat("x", int(l.Ref%7)))
					batch = append(batch, engine.Proposal{Kind: engine.KindCommand, Data: []byte(l.sent[l.Ref]), Ref: l.Ref})
				}
				lead.E.Propose(batch)
				refused := 0
				for ref := first; ref <= l.Ref; ref++ {
					o := lead.Outcome(ref)
					switch {
					case o.Err == nil && refused > 0:
						t.Errorf("proposal %d was accepted after an earlier one was refused", ref)
					case o.Err != nil && engine.AsError(o.Err).Code != engine.CodeBusy:
						t.Errorf("proposal %d: %v", ref, o.Err)
					case o.Err != nil:
						refused++
					}
				}
				if refused < 10 || refused == 30 {
					t.Errorf("%d of 30 were refused", refused)
				}
			}
			l.checkAgreement()
		})
	}
}

// countingConn counts the writes to a connection.
type countingConn struct {
	net.Conn
	writes, bytes *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	c.bytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// TestIdleGroupsShareFrames: a node sends the heartbeats of all its idle groups in the
// same frames, so many groups need hardly more frames than one group (D19).
func TestIdleGroupsShareFrames(t *testing.T) {
	frames := map[int]int64{}
	for _, groups := range []int{1, 16} {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			var writes, bytes atomic.Int64
			c.useSmallFiles()
			c.Network.Wrap = func(conn net.Conn) net.Conn { return countingConn{conn, &writes, &bytes} }
			c.Start()
			engines := c.moreGroups(groups - 1)
			c.Leader()
			time.Sleep(time.Second)
			writes.Store(0)
			time.Sleep(2 * time.Second)
			frames[groups] = writes.Load()
			t.Logf("%d groups: %d frames, %d bytes", groups, frames[groups], bytes.Load())
			c.closeAll(engines)
		})
	}
	if frames[16] > 4*frames[1] {
		t.Errorf("16 groups sent %d frames, one group %d", frames[16], frames[1])
	}
}

// moreGroups starts more groups on all nodes and waits until each has a leader.
func (c *cluster) moreGroups(count int) (all []*replica) {
	c.T.Helper()
	for i := range count {
		var group []*replica
		for _, n := range c.Nodes {
			conf := n.Config
			conf.Group = engine.GroupIdentity{ID: engine.UUID{100, byte(i)}, Name: fmt.Sprint("g", i)}
			conf.Dir, conf.Host = fmt.Sprint("group", i), enginerig.NewRecorder(c.T)
			e, err := n.New(conf)
			if err != nil {
				c.T.Fatal(err)
			}
			group = append(group, e)
		}
		c.Until("another group has a leader", func() bool { return leaderOf(group) != nil })
		all = append(all, group...)
	}
	return all
}

func (c *cluster) closeAll(engines []*replica) {
	c.T.Helper()
	for _, e := range engines {
		if err := e.Close(context.Background()); err != nil {
			c.T.Error(err)
		}
	}
}

func leaderOf(group []*replica) *replica {
	for _, e := range group {
		if e.Status().Role == engine.RoleLeader {
			return e
		}
	}
	return nil
}

// TestGroupsDoNotDisturbEachOther: two groups use the same nodes and connections. One of them is
// under load and is then closed. The other must keep its leader and its term.
func TestGroupsDoNotDisturbEachOther(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.useSmallFiles()
		c.Start()
		engines := c.moreGroups(1)
		lead, other := c.Leader(), leaderOf(engines)
		term := lead.E.Status().Term
		for range 20 {
			var batch []engine.Proposal
			for range 50 {
				c.Ref++
				batch = append(batch, engine.Proposal{Kind: engine.KindCommand, Data: make([]byte, 3<<10), Ref: c.Ref})
			}
			other.Propose(batch)
			lead.Write("a")
		}
		c.closeAll(engines)
		lead.Write("b")
		if s := lead.E.Status(); s.Term != term || s.Role != engine.RoleLeader {
			t.Errorf("the leader of term %d is now %s in term %d", term, s.Role, s.Term)
		}
	})
}

// TestInvalidFrames: if a peer sends an invalid frame, its connection is dropped.
// Nothing else happens.
func TestInvalidFrames(t *testing.T) {
	t.Parallel()
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		logs := l.captureLogs()
		l.Start()
		l.commit(3)
		lead := l.Leader()
		term := lead.E.Status().Term
		stranger := l.newReplica("stranger", nil)
		stranger.Connect()
		defer func() { _ = stranger.Streams.Close() }()
		sources := append(l.Others(lead), stranger)
		for round := range 120 {
			from := sources[round%3]
			plane := []engine.Plane{engine.PlaneVSR, engine.PlaneBulk}[round/3%2]
			conn, err := from.Streams.Dial(t.Context(), lead.ID, plane, engine.GroupIdentity{})
			if err != nil {
				t.Fatal(err)
			}
			b, broken := l.invalidFrame(round, from)
			_, _ = conn.Write(b) // the connection may be dropped during the write
			if broken {
				_ = conn.SetReadDeadline(time.Now().Add(within))
				if _, err := conn.Read(make([]byte, 1)); err == nil || isTimeout(err) {
					t.Errorf("round %d: the connection is still open: %v", round, err)
				}
			}
			_ = conn.Close()
			if round%10 == 0 {
				l.commit(1)
			}
		}
		if s := lead.E.Status(); s.Role != engine.RoleLeader || s.Term != term || s.Warning != "" {
			t.Errorf("the leader of term %d is now %s in term %d; warning: %s", term, s.Role, s.Term, s.Warning)
		}
		lines := strings.Join(logs[lead].lines, "\n")
		if !strings.Contains(lines, "the connection is dropped") {
			t.Errorf("the leader logged: %q", lines)
		}
		l.checkAgreement()
	})
}

func isTimeout(err error) bool {
	t, ok := err.(net.Error)
	return ok && t.Timeout()
}

// invalidFrame returns either bytes that are not a valid frame (then broken is true), or a valid
// frame with messages that the receiver must ignore.
func (l *ledger) invalidFrame(round int, from *node) (b []byte, broken bool) {
	rng := rand.New(rand.NewPCG(uint64(round), seedOffset()))
	group := [16]byte(l.Identity.ID)
	if round%4 == 1 {
		group = [16]byte{9, 9, 9} // a group that the receiver does not have
	}
	victim := l.Nodes[rng.IntN(3)]
	var enc vsrwire.Encoder
	enc.Reset()
	_ = enc.Add(group, &vsr.Message{Kind: vsr.StartViewChange, From: replicaID(from.ID) + vsr.ID(round%2), To: victim.E.id, View: vsr.View(rng.Uint64()), Target: 1 << 30})
	_ = enc.Add(group, &vsr.Message{Kind: vsr.Commit, From: victim.E.id + 1, To: victim.E.id, View: 1 << 40, Commit: 1 << 50})
	for _, piece := range enc.Frame(nil) {
		b = append(b, piece...)
	}
	switch round % 4 {
	case 0:
		b = make([]byte, 1+rng.IntN(300))
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		return append(b, make([]byte, 64)...), true
	case 2:
		b[rng.IntN(len(b))] ^= byte(1 + rng.IntN(255))
		return append(b, make([]byte, 9<<20)...), true // the changed byte may be part of a length: send enough bytes, so that the receiver does not wait for more
	}
	return b, false
}
