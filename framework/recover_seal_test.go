package framework_test

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// sealTrap cuts n1 off in one era's engine at the moment when n1 proposes the seal. The other nodes' seals
// are refused until othersMaySeal is set.
type sealTrap struct {
	sprung, othersMaySeal atomic.Bool
}

type trappedEngine struct {
	engine.Engine
	host engine.Host
	node string
	trap *sealTrap
}

func (e trappedEngine) Propose(batch []engine.Proposal) {
	_, seals := eras.SealOf(&engine.Entry{Kind: batch[0].Kind, Data: batch[0].Data})
	if !seals || e.node == "n1" && !e.trap.sprung.Swap(true) || e.node != "n1" && e.trap.othersMaySeal.Load() {
		e.Engine.Propose(batch)
		return
	}
	e.host.Resolve([]engine.Outcome{{Ref: batch[0].Ref, Err: engine.ErrBusy}})
}

type trappedStreams struct {
	engine.Streams
	ends func(to engine.NodeID) bool
}

func (s trappedStreams) Dial(ctx context.Context, to engine.NodeID, p engine.Plane, g engine.GroupIdentity) (net.Conn, error) {
	if s.ends(to) {
		return nil, net.ErrClosed
	}
	c, err := s.Streams.Dial(ctx, to, p, g)
	if err != nil {
		return nil, err
	}
	return trappedConn{c, func() bool { return s.ends(to) }}, nil
}

type trappedConn struct {
	net.Conn
	ends func() bool
}

func (c trappedConn) Write(b []byte) (int, error) {
	if c.ends() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c trappedConn) Read(b []byte) (int, error) {
	if n, err := c.Conn.Read(b); !c.ends() {
		return n, err
	}
	return 0, net.ErrClosed
}

// The survivor's seal was never committed. The next leader has taken another command, and has sealed after it.
// The survivor has the commands of the new era, but not that one.
func TestRecoverTrustsNoUncommittedSeal_extended(t *testing.T) {
	switchingWithout(t, func(t *testing.T, r *switchRig, noSnapshots *atomic.Bool) {
		trap, n1 := new(sealTrap), r.nodes["n1"].Info.ID
		var next sync.Map // each node's engine of the new era
		var start startEngine = func(ctx context.Context, node, name string, d engine.Driver, c engine.Config) (engine.Engine, error) {
			if name == "vsr" {
				e, err := d.New(ctx, c)
				next.Store(node, e)
				return e, err
			}
			c.Streams = &trappedStreams{c.Streams, func(to engine.NodeID) bool { return trap.sprung.Load() && (node == "n1" || to == n1) }}
			e, err := d.New(ctx, c)
			return trappedEngine{e, c.Host, node, trap}, err
		}
		r.switchTo(service.SwitchRequest{Engine: "vsr"})
		r.settle()
		r.around.Store(&start)
		r.switchTo(service.SwitchRequest{Engine: "raft"})
		r.lead("n1")

		noSnapshots.Store(true)
		_, err := r.ask(service.SwitchRequest{Engine: "vsr"})
		r.must(err)
		eventually.True(t, "n1 has proposed the seal", trap.sprung.Load)
		r.add()
		trap.othersMaySeal.Store(true)
		r.await("n2", "n2 has seen the other seal", func(s service.ReplicaStatus) bool { return s.Era.Number == 3 })
		r.add()
		eventually.True(t, "n1 has the command of the new era", func() bool {
			var last []engine.Position
			for _, e := range next.Range {
				last = append(last, e.(engine.Engine).Status().Commit)
			}
			return slices.Min(last) == slices.Max(last)
		})
		for _, name := range []string{"n1", "n2", "n3"} {
			r.Stop(r.nodes[name])
		}

		r.around.Store(nil)
		noSnapshots.Store(false)
		r.added.Add(-2) // the second command must not run without the first
		r.goOnWith("has not seen the old engine agree", "n1")
		r.add()
		r.settle()
	})
}
