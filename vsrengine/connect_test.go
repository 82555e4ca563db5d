package vsrengine

import (
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// dialedConn is the dialing side of a connection. It counts the bytes.
type dialedConn struct {
	net.Conn
	sent, arrived atomic.Int64
	closed        atomic.Bool
	late          atomic.Int64 // writes after Close
}

func (c *dialedConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

func (c *dialedConn) Write(p []byte) (int, error) {
	c.sent.Add(int64(len(p)))
	if c.closed.Load() {
		c.late.Add(1)
	}
	return c.Conn.Write(p)
}

func (c *dialedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.arrived.Add(int64(n))
	return n, err
}

// dialedConns records all connections of a cluster.
type dialedConns struct {
	mu  sync.Mutex
	all []*dialedConn
}

func (c *cluster) recordConns() *dialedConns {
	d := &dialedConns{}
	c.Network.Wrap = func(conn net.Conn) net.Conn {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.all = append(d.all, &dialedConn{Conn: conn})
		return d.all[len(d.all)-1]
	}
	return d
}

// usedBy writes a command on the leader, and waits until all replicas have it. It returns the
// connections that have carried bytes meanwhile, in both directions and in only one.
func (d *dialedConns) usedBy(lead *node) (bothWays, oneWay []*dialedConn) {
	lead.c.T.Helper()
	d.mu.Lock()
	for _, c := range d.all {
		c.sent.Store(0)
		c.arrived.Store(0)
	}
	d.mu.Unlock()
	at := lead.Write("probe")
	for _, n := range lead.c.Others(lead) {
		n.Host.UntilThrough(at)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.all {
		switch sent, arrived := c.sent.Load() > 0, c.arrived.Load() > 0; {
		case sent && arrived:
			bothWays = append(bothWays, c)
		case sent || arrived:
			oneWay = append(oneWay, c)
		}
	}
	return bothWays, oneWay
}

// sharedBy checks that the leader uses one connection to each follower, and returns these connections.
func (d *dialedConns) sharedBy(lead *node) []*dialedConn {
	lead.c.T.Helper()
	time.Sleep(time.Second) // virtual time: the nodes connect
	bothWays, oneWay := d.usedBy(lead)
	if len(bothWays) != 2 || len(oneWay) != 0 {
		lead.c.T.Fatalf("%d connections are used in both directions and %d in one, want 2 and 0", len(bothWays), len(oneWay))
	}
	return bothWays
}

// TestNodesShareAConnection: a command and its acknowledgement use the same connection, whichever node
// leads. No connection ends at the change, because that would make a backup doubt its primary.
func TestNodesShareAConnection(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		conns := c.recordConns()
		c.Start()
		first := c.Leader()
		conns.sharedBy(first)
		for _, next := range c.Others(first) {
			if err := c.Leader().E.Transfer(t.Context(), next.ID); err != nil {
				t.Fatal(err)
			}
			conns.sharedBy(c.Leader(next))
		}
		conns.mu.Lock()
		defer conns.mu.Unlock()
		for _, conn := range conns.all {
			if conn.closed.Load() {
				t.Errorf("the connection from %s to %s was closed", conn.LocalAddr(), conn.RemoteAddr())
			}
		}
	})
}

// TestSharedConnectionEnds: the nodes share a new connection after the old one has broken, and after
// either of them has restarted.
func TestSharedConnectionEnds(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		conns := c.recordConns()
		c.Start()
		for _, shared := range conns.sharedBy(c.Leader()) {
			shared.Close()
			time.Sleep(time.Second)
			conns.sharedBy(c.Leader())
		}
		for _, n := range c.Nodes {
			n.crash()
			n.Start()
			time.Sleep(time.Second)
			conns.sharedBy(c.Leader())
		}
	})
}

// TestNoFrameOnAnEndedConnection: backups send each other nothing for long times. If one restarts
// meanwhile, the other must not lose its next frame on the old connection, because that frame may be the
// first of a view change.
func TestNoFrameOnAnEndedConnection(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		conns := c.recordConns()
		c.Start()
		conns.sharedBy(c.Leader())
		for _, n := range c.Others(c.Leader()) {
			n.crash()
			time.Sleep(time.Second)
			before := conns.lateWrites() // a write at the moment of the crash may be late
			n.Start()
			conns.sharedBy(c.Leader())
			if late := conns.lateWrites() - before; late > 0 {
				t.Errorf("%d writes on connections that had ended when %s returned", late, n.ID)
			}
		}
	})
}

func (d *dialedConns) lateWrites() (n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.all {
		n += c.late.Load()
	}
	return n
}

// TestSharedSockets: on plain TCP, small and large commands arrive, and each node in turn can stop and
// return.
func TestSharedSockets(t *testing.T) {
	c := newClusterOn(t, testnet.OverTCP(), 3)
	defer c.Close()
	for _, n := range c.Nodes {
		n.Faults = nil
	}
	c.Start()
	writeEverywhere := func(among []*node) {
		for _, size := range []int{1, 100, 20 << 10, 1, 200 << 10, 1} {
			var o engine.Outcome
			c.Until("a command is committed", func() bool { // a busy computer may change the leader
				lead := c.Leader(among...)
				o = lead.Outcome(lead.Send(strings.Repeat("x", size))[0])
				return o.Err == nil
			})
			for _, n := range among {
				n.Host.UntilThrough(o.Position)
			}
		}
	}
	for _, n := range c.Nodes {
		writeEverywhere(c.Nodes)
		n.Stop()
		writeEverywhere(c.Others(n))
		n.Start()
	}
	writeEverywhere(c.Nodes)
}

// TestForgottenConnectionsAreReplaced: a firewall drops what all open connections send.
func TestForgottenConnectionsAreReplaced(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		c.Leader().Write("before")
		time.Sleep(time.Second)
		for _, a := range c.Nodes {
			for _, b := range c.Others(a) {
				c.Network.Memory().Forget(string(a.ID), string(b.ID), "")
			}
		}
		time.Sleep(4 * time.Second)
		if !slices.ContainsFunc(c.Nodes, func(n *node) bool { return enginerig.Leads(n.E, 100*time.Millisecond) }) {
			t.Fatalf("nobody leads:\n%s", c.Describe())
		}
		at := c.Leader().Write("after")
		for _, n := range c.Nodes {
			n.Host.UntilThrough(at)
		}
	})
}

// TestDeadConnectionCausesNoDoubt: the primary's connections are replaced sooner than its backups are told to suspect it.
// After a reset they would wait only half of that time.
func TestDeadConnectionCausesNoDoubt(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		for _, n := range c.Nodes {
			n.Config.Options = map[string]string{"suspect_after": "4s"}
		}
		c.Start()
		lead := c.Leader()
		lead.Write("before")
		time.Sleep(time.Second)
		term := lead.E.Status().Term
		c.Network.Memory().SetQualityAll(memnet.Quality{Delay: 40 * time.Millisecond})
		for _, b := range c.Others(lead) {
			c.Network.Memory().Forget(string(lead.ID), string(b.ID), "")
		}
		time.Sleep(10 * time.Second)
		if s := lead.E.Status(); s.Role != engine.RoleLeader || s.Term != term {
			t.Errorf("the primary of view %d has not stayed:\n%s", term, c.Describe())
		}
	})
}

// TestDeadConnectionEndsNoOther: the primary sends on the connections that the backups have offered. When those die, it
// keeps its own, whose end would make the backups doubt it.
func TestDeadConnectionEndsNoOther(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		for _, n := range c.Nodes {
			n.Config.Options = map[string]string{"suspect_after": "10s"}
		}
		conns, lead := c.recordConns(), c.Nodes[2]
		c.Start()
		if first := c.Leader(); first != lead {
			if err := first.E.Transfer(t.Context(), lead.ID); err != nil {
				t.Fatal(err)
			}
		}
		loseLongOp := func() {
			undo := c.Network.Memory().Inject(memnet.Fault{Quality: memnet.Quality{MTU: 1400}})
			ref := lead.Send(strings.Repeat("x", 4000))[0]
			time.Sleep(3500 * time.Millisecond)
			undo()
			if err := lead.Outcome(ref).Err; err != nil {
				t.Fatal(err)
			}
		}
		conns.sharedBy(c.Leader(lead))
		loseLongOp() // now there are older connections that work, so the idle ones do not count as forgotten too
		time.Sleep(5 * time.Second)
		shared := conns.sharedBy(lead)
		conns.mu.Lock()
		before := slices.DeleteFunc(slices.Clone(conns.all), func(c *dialedConn) bool { return c.closed.Load() })
		conns.mu.Unlock()
		loseLongOp()
		for _, conn := range before {
			if closed := conn.closed.Load(); closed != slices.Contains(shared, conn) {
				t.Errorf("the connection from %s to %s: closed is %v", conn.LocalAddr(), conn.RemoteAddr(), closed)
			}
		}
	})
}

// TestBackupReportsNoCommitThatItLacks: behind a link that loses long packets, a backup misses one op, and gets the next.
func TestBackupReportsNoCommitThatItLacks(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		lead := c.Leader()
		lead.Write("before")
		time.Sleep(time.Second)
		b := c.Others(lead)
		undo := c.Network.Memory().Inject(memnet.Fault{
			From: []string{string(lead.ID), string(b[1].ID)}, To: []string{string(b[0].ID)}, OneWay: true, Quality: memnet.Quality{MTU: 1400},
		})
		at := lead.Write(strings.Repeat("x", 4000))
		time.Sleep(20 * time.Second)
		lead.Write("short")
		time.Sleep(5 * time.Second)
		if s := b[0].E.Status(); s.Commit >= at {
			t.Errorf("the backup reports the commit %d, and lacks %d", s.Commit, at)
		}
		undo()
		c.Until("the backup has caught up", func() bool { return b[0].E.Status().Commit >= at })
	})
}
