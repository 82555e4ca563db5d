package streamnet_test

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// auditRig has the nodes a and b, in virtual time.
type auditRig struct {
	*streamWorld
	a, b   *testNode
	faults *streamnet.Faults // a's
	l      engine.PeerListener
}

// audited runs a test with and without TLS.
func audited(t *testing.T, test func(t *testing.T, r *auditRig)) {
	for _, name := range []string{"plain", "tls"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &auditRig{streamWorld: newWorld(t, memnet.New(1)), faults: streamnet.NewFaults()}
				secure := func(string) func(*streamnet.Config) { return func(*streamnet.Config) {} }
				if name == "tls" {
					p := newPKI(t)
					secure = func(node string) func(*streamnet.Config) { return withTLS(node, p.node(t, node)) }
				}
				r.a = r.node("a", secure("node-a"), func(c *streamnet.Config) { c.Faults = r.faults })
				r.b = r.node("b", secure("node-b"))
				r.l = listen(t, r.b, engine.PlaneRaft, someGroup)
				test(t, r)
			})
		})
	}
}

// end is one end of a connection.
type end struct {
	net.Conn
	got   atomic.Int64
	ended atomic.Bool
}

// drain reads until the connection ends.
func (e *end) drain() *end {
	go func() {
		defer e.ended.Store(true)
		buf := make([]byte, 4096)
		for {
			n, err := e.Read(buf)
			if e.got.Add(int64(n)); err != nil {
				return
			}
		}
	}()
	return e
}

func (e *end) put(bytes int) { go func() { _, _ = e.Write(make([]byte, bytes)) }() }
func (e *end) isDead() bool  { return e.Conn.(interface{ IsDead() bool }).IsDead() }
func (e *end) isStuck() bool { return e.Conn.(interface{ IsStuck() bool }).IsStuck() }

func (r *auditRig) connect() (mine, theirs *end) {
	dialed, accepted := link(r.t, r.a, "b", r.l, engine.PlaneRaft, someGroup)
	return &end{Conn: dialed}, &end{Conn: accepted}
}

func (r *auditRig) connectAndRead() (mine, theirs *end) {
	mine, theirs = r.connect()
	return mine.drain(), theirs.drain()
}

func wantDead(t *testing.T, want bool, ends ...*end) {
	t.Helper()
	for i, e := range ends {
		if e.isDead() != want || e.ended.Load() != want || e.isStuck() != want {
			t.Errorf("end %d: dead %v, ended %v, stuck %v; want %v", i, e.isDead(), e.ended.Load(), e.isStuck(), want)
		}
	}
}

// Whichever end writes, both learn that the connection is dead. So do the idle ones of its age, and no later one.
func TestForgottenConnectionsAreGivenUp(t *testing.T) {
	for _, writer := range []string{"dialer", "acceptor", "injected"} {
		t.Run(writer, func(t *testing.T) {
			audited(t, func(t *testing.T, r *auditRig) {
				mine, theirs := r.connectAndRead()
				idleMine, idleTheirs := r.connectAndRead()
				mine.put(1)
				theirs.put(1)
				time.Sleep(time.Second)
				mine.put(1) // so that the audit has a connection of its own to lose
				// Between two sweeps: one between the new connection and the write would make that count as older than the stall.
				time.Sleep(5100 * time.Millisecond)
				if writer == "injected" {
					r.faults.Forget("b")
				} else {
					r.net.Forget("a", "b", "")
				}
				newMine, newTheirs := r.connectAndRead()
				if writer == "acceptor" {
					theirs.put(10)
				} else {
					mine.put(10)
				}
				time.Sleep(3 * time.Second)
				wantDead(t, true, mine, theirs, idleMine, idleTheirs)
				wantDead(t, false, newMine, newTheirs)
				if r.a.value(t, "dead_connections_total") < 2 || r.b.value(t, "dead_connections_total") < 2 {
					t.Error("the dead connections are not counted on both nodes")
				}
			})
		})
	}
}

// Behind a link that loses long packets, only the connection that has sent one is given up.
func TestConnectionWithALongPacketIsGivenUp(t *testing.T) {
	for _, how := range []string{"network", "injected"} {
		t.Run(how, func(t *testing.T) {
			audited(t, func(t *testing.T, r *auditRig) {
				idleMine, idleTheirs := r.connectAndRead()
				idleMine.put(1)
				time.Sleep(2 * time.Second)
				mine, theirs := r.connectAndRead()
				if how == "injected" {
					r.faults.LimitPackets("b", 1200)
				} else {
					r.net.Inject(memnet.Fault{Quality: memnet.Quality{MTU: 1200}})
				}
				mine.put(4000)
				time.Sleep(3 * time.Second)
				wantDead(t, true, mine, theirs)
				wantDead(t, false, idleMine, idleTheirs)
			})
		})
	}
}

func TestSlowLinkKeepsItsConnections(t *testing.T) {
	for name, q := range map[string]memnet.Quality{
		"narrow": {Bandwidth: 4000}, // a record of TLS takes four seconds
		"far":    {Delay: 900 * time.Millisecond},
		"lossy":  {Delay: 40 * time.Millisecond, Loss: 0.01},
	} {
		t.Run(name, func(t *testing.T) {
			audited(t, func(t *testing.T, r *auditRig) {
				mine, theirs := r.connectAndRead()
				r.net.SetQualityAll(q)
				mine.put(400_000)
				time.Sleep(3 * time.Minute)
				wantDead(t, false, mine, theirs)
				if theirs.got.Load() != 400_000 {
					t.Errorf("%d bytes have arrived", theirs.got.Load())
				}
			})
		})
	}
}

// A receiver that waits for its disk reads nothing, or answers nothing. A node that is cut off gives no counts.
func TestSlowReceiverKeepsItsConnection(t *testing.T) {
	audited(t, func(t *testing.T, r *auditRig) {
		mine, theirs := r.connect()
		mine.drain().put(1 << 20)
		time.Sleep(time.Minute)
		theirs.drain()
		time.Sleep(time.Minute)
		r.net.Cut("a", "b")
		mine.put(1)
		time.Sleep(time.Minute)
		r.net.Heal()
		time.Sleep(time.Minute)
		wantDead(t, false, mine, theirs)
	})
}

// After a verdict, the next stall may last longer.
func TestPatienceGrowsAndReturns(t *testing.T) {
	audited(t, func(t *testing.T, r *auditRig) {
		survives := func() bool {
			mine, _ := r.connectAndRead()
			r.faults.LimitPackets("b", 1200)
			mine.put(4000)
			time.Sleep(2500 * time.Millisecond)
			r.faults.Clear()
			time.Sleep(time.Second)
			return !mine.isDead()
		}
		first, second := survives(), survives()
		time.Sleep(2 * time.Minute)
		if third := survives(); first || !second || third {
			t.Errorf("the connections survive: %v, %v, %v; want only the second", first, second, third)
		}
	})
}

func TestAnsweredConnectionCausesNoQuestion(t *testing.T) {
	audited(t, func(t *testing.T, r *auditRig) {
		mine, theirs := r.connect()
		for range 100 {
			send(t, mine, theirs, "ping")
			send(t, theirs, mine, "pong")
			time.Sleep(200 * time.Millisecond)
		}
		if n := r.a.value(t, "connections"); n != 1 {
			t.Errorf("%v connections", n)
		}
		time.Sleep(5 * time.Second) // the last answer is asked about once
		before := r.b.value(t, "sent_bytes_total")
		time.Sleep(time.Minute)
		if n := r.b.value(t, "sent_bytes_total") - before; n != 0 {
			t.Errorf("%v bytes about an idle connection", n)
		}
	})
}

func TestMalformedAuditRequestEndsItsConnection(t *testing.T) {
	audited(t, func(t *testing.T, r *auditRig) {
		for _, request := range [][]byte{{9, 0}, {1, 255}} {
			c, err := r.a.Dial(t.Context(), "b", engine.PlanePeer, engine.GroupIdentity{ID: engine.UUID{'a', 'u', 'd', 'i', 't'}})
			if err != nil {
				t.Fatal(err)
			}
			_, _ = c.Write(request)
			if answer, _ := io.ReadAll(c); len(answer) > 0 {
				t.Errorf("%v is answered with %v", request, answer)
			}
		}
	})
}

func TestAuditLineClosesWithTheLastConnection(t *testing.T) {
	audited(t, func(t *testing.T, r *auditRig) {
		mine, theirs := r.connectAndRead()
		mine.put(1)
		if time.Sleep(time.Minute); r.b.value(t, "connections") != 2 {
			t.Errorf("%v connections, with the audit's", r.b.value(t, "connections"))
		}
		_, _ = mine.Close(), theirs.Close()
		if time.Sleep(time.Minute); r.b.value(t, "connections") != 0 {
			t.Errorf("%v connections are left", r.b.value(t, "connections"))
		}
	})
}

// The protocol kit sends on connections that never carry an answer, so it has no timeout of its own.
func TestConnectionThatTheOtherEndHasLostIsGivenUp(t *testing.T) {
	audited(t, func(t *testing.T, r *auditRig) {
		mine, theirs := r.connectAndRead()
		mine.put(1)
		time.Sleep(5 * time.Second)
		r.net.Forget("a", "b", "")
		_ = theirs.Close()
		mine.put(1)
		time.Sleep(10 * time.Second)
		wantDead(t, true, mine)
	})
}
