package raftengine

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// outages are long enough for raft's longest pause, and end at different points of it. All times in
// this file are virtual.
var outages = []time.Duration{time.Minute, time.Minute + 3*time.Second, time.Minute + 6*time.Second}

// expectCatchUp checks that a follower that has just returned soon has a position.
func (n *node) expectCatchUp(at engine.Position) {
	n.c.T.Helper()
	returned := time.Now()
	n.Host.UntilThrough(at)
	if took := time.Since(returned); took > 2*defaultHeartbeat {
		n.c.T.Errorf("%s has caught up %s after its return", n.ID, took)
	}
}

func TestFollowerCatchesUpSoonAfterItsReturn(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		f := c.Others(l)[0]
		for _, outage := range outages {
			f.Stop()
			at := l.Write("missed")
			time.Sleep(outage)
			f.Start()
			f.expectCatchUp(at)
		}
	})
}

func TestFollowerLeavesDuringASnapshot(t *testing.T) {
	for _, outage := range outages {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			var first atomic.Bool
			sending, left := make(chan struct{}), make(chan struct{})
			c.tap(func(conn net.Conn, _ bool, b []byte) (int, error) {
				if bytes.Contains(b, []byte("the state")) && !first.Swap(true) {
					close(sending)
					<-left
				}
				return conn.Write(b)
			})
			c.option(trailingLogsOption, "0").Start()
			l := c.Leader()
			f := c.Others(l)[0]
			f.Stop()
			var at engine.Position
			for range 3 {
				l.Write(numbered("a", 2*maxAppendEntries)...)
				at = l.Snapshot("the state")
			}
			f.Start()
			<-sending
			f.Stop()
			close(left)
			time.Sleep(outage)
			if kept := l.E.trans.peers.keepFrom(l.E.trans.logEnd.last()); kept != 0 {
				t.Errorf("the leader keeps its log from %d on for a follower that is away", kept)
			}
			f.Start()
			f.expectCatchUp(at)
		})
	}
}

// closeRecorder is an empty snapshot.
type closeRecorder struct {
	bytes.Reader
	closed atomic.Bool
}

func (r *closeRecorder) Close() error {
	r.closed.Store(true)
	return nil
}

// A request to a follower keeps no snapshot open while it waits, and can end even if the follower never returns.
func TestWaitForAFollowerEnds(t *testing.T) {
	for name, end := range map[string]func(l, away, other *node){
		"it is removed": func(l, away, _ *node) {
			if err := l.E.Change(l.ctx(within), engine.Change{Op: engine.Remove, Node: away.ID}, 0); err != nil {
				l.c.T.Fatal(err)
			}
		},
		"the leader loses its majority": func(_, _, other *node) { other.Stop() },
		"the leader stops":              func(l, _, _ *node) { l.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.inMemory().Start()
				l := c.Leader()
				away, other := c.Others(l)[0], c.Others(l)[1]
				away.Stop()
				l.Write("missed")
				time.Sleep(time.Minute)
				var ended atomic.Bool
				var snapshot closeRecorder
				trans, req := l.E.trans, &raft.InstallSnapshotRequest{Term: l.E.ledTerm(), LastLogIndex: 1}
				go func() {
					err := trans.InstallSnapshot(raft.ServerID(away.ID), raft.ServerAddress(away.ID), req, &raft.InstallSnapshotResponse{}, &snapshot)
					ended.Store(err != nil)
				}()
				time.Sleep(time.Minute)
				if ended.Load() || !snapshot.closed.Load() {
					t.Fatalf("the request has ended: %v, want false; its snapshot is closed: %v, want true", ended.Load(), snapshot.closed.Load())
				}
				end(l, away, other)
				c.Until("the request has failed", ended.Load)
			})
		})
	}
}

func TestTransfersToAFollowerThatIsAway(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		away, other := c.Others(l)[0], c.Others(l)[1]
		away.Stop()
		l.Write("missed")
		time.Sleep(time.Minute)
		for range 3 {
			if err := l.E.Transfer(l.ctx(within), away.ID); err == nil {
				t.Fatal("a replica that is stopped has become the leader")
			}
		}
		c.Until("a command is committed", func() bool { return l.Outcome(l.Send("a")[0]).Err == nil })

		away.Start()
		away.Host.UntilThrough(l.Host.Through())
		other.Stop()
		at := l.Write("missed")
		time.Sleep(outages[1])
		other.Start()
		other.expectCatchUp(at) // the transfers have changed nothing for this follower
	})
}
