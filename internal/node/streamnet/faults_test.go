package streamnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"go.uber.org/goleak"
	"golang.org/x/net/nettest"
)

// faulty is two connected nodes. The first one dialed the connection, and the
// test injects faults on its side.
type faulty struct {
	w            *streamWorld
	a, b         *testNode
	faults       *streamnet.Faults
	l            engine.PeerListener
	connA, connB net.Conn
}

func newFaulty(t *testing.T, w *streamWorld) *faulty {
	t.Helper()
	f := &faulty{w: w, faults: streamnet.NewFaults()}
	f.a = w.node("a", func(c *streamnet.Config) { c.Faults = f.faults })
	f.b = w.node("b")
	f.l = listen(t, f.b, engine.PlaneRaft, someGroup)
	f.connA, f.connB = link(t, f.a, "b", f.l, engine.PlaneRaft, someGroup)
	return f
}

func wantDeadline(t *testing.T, err error) {
	t.Helper()
	var ne net.Error
	if !errors.Is(err, os.ErrDeadlineExceeded) || !errors.As(err, &ne) || !ne.Timeout() {
		t.Fatalf("got %v, want a timeout", err)
	}
}

func TestCutLinkHoldsDataBack(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		f := newFaulty(t, w)
		send(t, f.connA, f.connB, "before")
		reading := make(chan string)
		go func() { // this read is already waiting when the link is cut
			p := make([]byte, 64)
			n, err := io.ReadFull(f.connA, p[:9])
			if err != nil {
				t.Errorf("the read that waited for the heal: %v", err)
			}
			reading <- string(p[:n])
		}()
		f.faults.Cut("b", streamnet.BothWays)
		if _, err := f.connB.Write([]byte("from b.. ")); err != nil {
			t.Fatal(err)
		}
		_ = f.connA.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
		_, err := f.connA.Write([]byte("lost"))
		wantDeadline(t, err)
		_ = f.connA.SetWriteDeadline(time.Time{})
		written := make(chan error)
		go func() { _, err := f.connA.Write([]byte("held")); written <- err }()

		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
		defer cancel()
		if _, err := f.a.Dial(ctx, "b", engine.PlaneRaft, someGroup); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial while the link is cut: %v", err)
		}
		select {
		case s := <-reading:
			t.Errorf("read %q while the link was cut", s)
		case err := <-written:
			t.Errorf("wrote while the link was cut: %v", err)
		default:
		}
		f.faults.Heal("b")
		if s := <-reading; s != "from b.. " {
			t.Errorf("after the link was healed, %q arrived", s)
		}
		if err := <-written; err != nil {
			t.Errorf("the write that waited: %v", err)
		}
		receive(t, f.connB, "held")
		send(t, f.connB, f.connA, "after")
	})
}

func TestCutInOneDirection(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		f := newFaulty(t, w)
		f.faults.Cut("b", streamnet.ToNode)
		send(t, f.connB, f.connA, "from b passes")
		_ = f.connA.SetDeadline(time.Now().Add(20 * time.Millisecond))
		_, err := f.connA.Write([]byte("x"))
		wantDeadline(t, err)
		f.faults.Heal("b")
		_ = f.connA.SetDeadline(time.Time{})

		f.faults.Cut("b", streamnet.FromNode)
		send(t, f.connA, f.connB, "to b passes")
		if _, err := f.connB.Write([]byte("held")); err != nil {
			t.Fatal(err)
		}
		_ = f.connA.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		_, err = f.connA.Read(make([]byte, 1))
		wantDeadline(t, err)
		f.faults.Cut("c", streamnet.BothWays) // the link to another node
		f.faults.Clear()
		_ = f.connA.SetReadDeadline(time.Time{})
		receive(t, f.connA, "held")
	})
}

func TestCutLinkHidesCloseAndHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFaulty(t, newWorld(t, memnet.New(1)))
		la := listen(t, f.a, engine.PlaneRaft, someGroup)
		reading := make(chan error)
		go func() { _, err := f.connA.Read(make([]byte, 1)); reading <- err }()
		synctest.Wait()
		f.faults.Cut("b", streamnet.FromNode)
		_ = f.connB.Close()
		synctest.Wait()
		_ = f.connA.SetReadDeadline(time.Now().Add(time.Hour))
		err := <-reading // the read that was waiting when the link was cut
		wantDeadline(t, err)
		_, err = f.connA.Read(make([]byte, 1))
		wantDeadline(t, err)
		// While the link is cut, the answer to a dial must not arrive, whether it accepts the
		// connection or refuses it.
		for _, g := range []engine.GroupIdentity{someGroup, {ID: engine.UUID{55}}} {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			_, err = f.b.Dial(ctx, "a", engine.PlaneRaft, g)
			var refused *engine.RefusedError
			if err == nil || errors.As(err, &refused) {
				t.Errorf("dial while the link is cut: %v", err)
			}
			cancel()
		}
		f.faults.Heal("b")
		_ = f.connA.SetReadDeadline(time.Time{})
		if _, err := f.connA.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("after the heal: %v", err)
		}
		mine, theirs := link(t, f.b, "a", la, engine.PlaneRaft, someGroup)
		send(t, mine, theirs, "healed")
	})
}

func TestDialWaitsUntilTheLinkIsHealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFaulty(t, newWorld(t, memnet.New(1)))
		f.faults.Cut("b", streamnet.BothWays)
		done := make(chan error)
		go func() {
			_, err := f.a.Dial(context.Background(), "b", engine.PlaneRaft, someGroup)
			done <- err
		}()
		synctest.Wait()
		f.faults.Heal("b")
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFaulty(t, newWorld(t, memnet.New(1)))
		f.faults.Delay("b", 40*time.Millisecond, 0)
		start := time.Now()
		go func() {
			for range 3 {
				_, _ = f.connB.Write([]byte("x"))
				time.Sleep(10 * time.Millisecond)
			}
		}()
		for i := range 3 {
			receive(t, f.connA, "x")
			if d, want := time.Since(start), time.Duration(40+10*i)*time.Millisecond; d != want {
				t.Errorf("byte %d came after %v, want %v", i, d, want)
			}
		}
		start = time.Now()
		send(t, f.connA, f.connB, "the other way")
		if d := time.Since(start); d != 0 {
			t.Errorf("the other way took %v", d)
		}
		f.faults.Delay("b", 0, 0)
		send(t, f.connB, f.connA, "quick again")
		if d := time.Since(start); d != 0 {
			t.Errorf("after the delay's end: %v", d)
		}
		f.faults.Delay("b", time.Second, time.Second)
		for range 50 {
			start = time.Now()
			send(t, f.connB, f.connA, "y")
			if d := time.Since(start); d < time.Second || d > 2*time.Second {
				t.Errorf("with jitter: %v", d)
			}
		}
	})
}

func TestPacketLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFaulty(t, newWorld(t, memnet.New(1)))
		for _, c := range []struct {
			loss      float64
			low, high int // bounds for the number of late messages among 200
		}{{0, 0, 0}, {0.5, 50, 150}, {1, 200, 200}} {
			f.faults.Set("b", streamnet.LinkFault{Loss: c.loss})
			late := 0
			for range 200 {
				start := time.Now()
				send(t, f.connB, f.connA, "x")
				if time.Since(start) >= 200*time.Millisecond {
					late++
				}
			}
			if late < c.low || late > c.high {
				t.Errorf("with a loss of %v %d of 200 were late", c.loss, late)
			}
		}
	})
}

// A lost packet stalls the stream: until the sender's timeout, or for one round trip after
// the next packet has revealed the loss.
func TestLostPacketIsSentAgain(t *testing.T) {
	const delay = 10 * time.Millisecond
	for nextAfter, want := range map[time.Duration]time.Duration{
		5 * time.Millisecond: 5*time.Millisecond + 3*delay,
		time.Second:          200*time.Millisecond + 3*delay,
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFaulty(t, newWorld(t, memnet.New(1)))
			f.faults.Set("b", streamnet.LinkFault{Delay: delay, Loss: 1})
			start := time.Now()
			_, _ = f.connB.Write([]byte("lost"))
			time.AfterFunc(nextAfter, func() {
				f.faults.Set("b", streamnet.LinkFault{Delay: delay})
				_, _ = f.connB.Write([]byte("next"))
			})
			receive(t, f.connA, "lost")
			if d := time.Since(start); d != want {
				t.Errorf("with the next packet after %v, the lost one came after %v, want %v", nextAfter, d, want)
			}
			receive(t, f.connA, "next")
		})
	}
}

// Loss is per packet, so a long message is late more often than a short one.
func TestLongMessagesLoseMorePackets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFaulty(t, newWorld(t, memnet.New(1)))
		f.faults.Set("b", streamnet.LinkFault{Delay: time.Millisecond, Loss: 0.05})
		late, message := 0, strings.Repeat("x", 20*1448) // late with a chance of 64 %
		for range 200 {
			start := time.Now()
			send(t, f.connB, f.connA, message)
			if time.Since(start) > time.Millisecond {
				late++
			}
		}
		if late < 80 || late > 175 {
			t.Errorf("%d of 200 were late", late)
		}
	})
}

func TestCloseIsDelayedToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFaulty(t, newWorld(t, memnet.New(1)))
		f.faults.Delay("b", 40*time.Millisecond, 0)
		start := time.Now()
		_ = f.connB.Close()
		if _, err := f.connA.Read(make([]byte, 1)); err != io.EOF || time.Since(start) != 40*time.Millisecond {
			t.Errorf("%v after %v", err, time.Since(start))
		}
	})
}

func TestCloseWakesCallsOnACutLink(t *testing.T) {
	eachNetwork(t, func(t *testing.T, w *streamWorld) {
		f := newFaulty(t, w)
		f.faults.Cut("b", streamnet.BothWays)
		errs := make(chan error, 2)
		go func() { _, err := f.connA.Read(make([]byte, 1)); errs <- err }()
		go func() { _, err := f.connA.Write([]byte("x")); errs <- err }()
		_ = f.connA.Close()
		for range 2 {
			if err := <-errs; !errors.Is(err, net.ErrClosed) {
				t.Errorf("got %v", err)
			}
		}
	})
}

// While a link is cut, the node buffers only a limited number of bytes from the
// other node.
func TestCutLinkBuffersALimitedAmount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFaulty(t, newWorld(t, memnet.New(1)))
		f.faults.Cut("b", streamnet.FromNode)
		go func() { _, _ = f.connA.Read(make([]byte, 1)) }()
		_ = f.connB.SetWriteDeadline(time.Now().Add(time.Minute))
		n, err := f.connB.Write(make([]byte, 64<<20))
		wantDeadline(t, err)
		if n > 6<<20 {
			t.Errorf("%d bytes were accepted while the link was cut", n)
		}
	})
}

func TestFaultyConnectionsPassNettest(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	for name, delay := range map[string]time.Duration{"none": 0, "late": 20 * time.Microsecond} {
		t.Run(name, func(t *testing.T) {
			nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
				w := newWorld(t, nil)
				fa, fb := streamnet.NewFaults(), streamnet.NewFaults()
				a := w.node("a", func(c *streamnet.Config) { c.Faults = fa })
				b := w.node("b", func(c *streamnet.Config) { c.Faults = fb })
				fa.Delay("b", delay, delay)
				fb.Delay("a", delay, delay)
				l := listen(t, b, engine.PlaneRaft, someGroup)
				mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
				return mine, theirs, func() { _, _ = a.Close(), b.Close() }, nil
			})
		})
	}
}
