package memnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// took returns how much of the bubble's time a function takes.
func took(f func()) time.Duration {
	start := time.Now()
	f()
	return time.Since(start)
}

func TestFaultsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(1)
		a, b := mustConnect(t, n)
		trip := func(from, to net.Conn) time.Duration {
			return took(func() { mustWrite(t, from, "x"); mustRead(t, to, "x") })
		}
		first := n.Inject(memnet.Fault{Quality: memnet.Quality{Delay: time.Second}})
		second := n.Inject(memnet.Fault{From: []string{"a"}, OneWay: true, Quality: memnet.Quality{Delay: 2 * time.Second}})
		if there, back := trip(a, b), trip(b, a); there != 3*time.Second || back != time.Second {
			t.Errorf("with both delays: %v there, %v back", there, back)
		}
		first()
		mustWrite(t, a, "y")
		second()
		if told, d := n.InFlight(), took(func() { mustRead(t, b, "y") }); d != 2*time.Second || told != d {
			t.Errorf("with the second delay: %v, and InFlight said %v", d, told)
		}
		time.AfterFunc(time.Second, n.Inject(memnet.Fault{From: []string{"a"}, To: []string{"b"}, Cut: true}))
		time.AfterFunc(5*time.Second, n.Inject(memnet.Fault{From: []string{"b"}, Cut: true}))
		if d := trip(a, b); d != 5*time.Second {
			t.Errorf("two cuts lasted %v", d)
		}
	})
}

func TestOnePortIsCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(1)
		a, b := mustConnect(t, n)
		c, d, l, _ := connect(n, "a", "b:2")
		defer func() { _, _, _ = c.Close(), d.Close(), l.Close() }()
		from, to := must(n.Packet("a:1")), must(n.Packet("b:1"))
		time.AfterFunc(time.Second, n.Inject(memnet.Fault{Cut: true, Port: "1"}))
		must(from.WriteTo([]byte("lost"), to.LocalAddr()))
		mustWrite(t, b, "cut")
		mustWrite(t, d, "open")
		if open, cut := took(func() { mustRead(t, c, "open") }), took(func() { mustRead(t, a, "cut") }); open != 0 || cut != time.Second {
			t.Errorf("the open port took %v, the cut one %v", open, cut)
		}
		_ = to.SetDeadline(time.Now().Add(time.Second))
		_, _, err := to.ReadFrom(make([]byte, 4))
		wantTimeout(t, err)
	})
}

func TestConnectionsShareTheBandwidth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(1)
		a, b := mustConnect(t, n)
		c, d, l, _ := connect(n, "a", "b:2")
		defer func() { _, _ = d.Close(), l.Close() }()
		n.Inject(memnet.Fault{Quality: memnet.Quality{Bandwidth: 1_000_000}})
		n.Inject(memnet.Fault{Quality: memnet.Quality{Bandwidth: 10_000}})
		start, large := time.Now(), strings.Repeat("x", 50_000)
		mustWrite(t, a, large)
		mustWrite(t, c, "small")
		if d := took(func() { mustRead(t, d, "small") }); d > 200*time.Millisecond {
			t.Errorf("a small message waited %v for another connection", d)
		}
		mustWrite(t, c, large[5:])
		_ = c.Close()
		if got := must(io.ReadAll(d)); len(got) != len(large)-5 {
			t.Errorf("%d bytes came before the end", len(got))
		}
		mustRead(t, b, large)
		if d := time.Since(start); d != 10*time.Second || n.Carried("b") != 100_000 {
			t.Errorf("%d bytes took %v", n.Carried("b"), d)
		}
	})
}

func TestAConnectionBreaksAfterAnyByte(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(1)
		n.Inject(memnet.Fault{From: []string{"b"}, OneWay: true, Quality: memnet.Quality{Break: 1}})
		seen := map[string]bool{}
		for range 100 {
			a, b, l, _ := connect(n, "a", "b:1")
			mustWrite(t, a, "request")
			mustRead(t, b, "request")
			mustWrite(t, b, "yes")
			got, err := io.ReadAll(a)
			seen[string(got)] = true
			if _, other := b.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) || !errors.Is(other, syscall.ECONNRESET) {
				t.Fatalf("the ends read %v and %v", err, other)
			}
			_, _, _ = a.Close(), b.Close(), l.Close()
		}
		if len(seen) != 4 || n.Broken() != 100 {
			t.Errorf("%d connections broke, after %v", n.Broken(), seen)
		}
	})
}

func TestARefusedWriteEndsTheRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(1)
		a, _ := mustConnect(t, n)
		n.Inject(memnet.Fault{Quality: memnet.Quality{Break: 1, Delay: time.Second}})
		mustWrite(t, a, "this breaks it")
		if _, err := a.Write([]byte("x")); !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("the next write: %v", err)
		}
		if d := took(func() { _, _ = a.Read(make([]byte, 1)) }); d != 0 {
			t.Errorf("the reader has learnt of the reset %v after the writer", d)
		}
	})
}

// twoProcesses connects a process on "a" with one on "b". Keep-alive probes after 15 s, and gives up
// after 30 s.
func twoProcesses(t *testing.T) (n *memnet.Network, pa, pb *memnet.Process, a, b net.Conn) {
	n = memnet.New(1)
	n.SetQualityAll(memnet.Quality{Delay: time.Millisecond})
	keepAlive := map[string]net.KeepAliveConfig{"1": {Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}}
	pa, pb = n.Start("a", keepAlive), n.Start("b", keepAlive)
	l := must(pb.Listen("b:1"))
	a = must(pa.Dial(t.Context(), "b:1"))
	t.Cleanup(func() { pa.Kill(); pb.Kill() })
	return n, pa, pb, a, must(l.Accept())
}

func TestKill(t *testing.T) {
	for unread, want := range map[string]error{"": nil, "unread": syscall.ECONNRESET} {
		synctest.Test(t, func(t *testing.T) {
			n, pa, pb, a, b := twoProcesses(t)
			mustWrite(t, a, unread)
			mustWrite(t, b, "last words")
			if open := pb.Sockets(); len(open) != 2 || open[1].Queued != len(unread) {
				t.Errorf("the sockets are %+v", open)
			}
			pb.Kill()
			mustWrite(t, a, "it has not heard yet")
			if _, err := b.Write([]byte("more")); err == nil {
				t.Error("a dead process writes")
			}
			if got, err := io.ReadAll(a); string(got) != "last words" || !errors.Is(err, want) {
				t.Errorf("the peer reads %q, %v", got, err)
			}
			if _, err := pb.Listen("b:1"); err == nil || len(pb.Sockets()) > 0 {
				t.Errorf("a dead process has sockets")
			}
			next := n.Start("b", nil)
			defer next.Kill()
			must(next.Listen("b:1"))
			pb.PowerCut() // too late: that process is gone
			must(pa.Dial(t.Context(), "b:1"))
		})
	}
}

func TestTCPTimers(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		powerCut bool          // or else the link is cut
		back     time.Duration // when the trouble ends, or 0
		write    time.Duration // when the peer writes, or 0
		after    time.Duration
		want     error
	}{
		"idle, power cut":       {true, 0, 0, 30 * s, syscall.ETIMEDOUT},
		"idle, cut":             {false, 0, 0, 30 * s, syscall.ETIMEDOUT},
		"used, power cut":       {true, 0, s, 924 * s, syscall.ETIMEDOUT},
		"used, cut":             {false, 0, s, 924 * s, syscall.ETIMEDOUT},
		"idle, back":            {true, 5 * s, 0, 15 * s, syscall.ECONNRESET},
		"used, then back":       {true, 5 * s, s, 5*s + 2*time.Millisecond, syscall.ECONNRESET},
		"back, then used":       {true, 5 * s, 7 * s, 7*s + 2*time.Millisecond, syscall.ECONNRESET},
		"the peer has given up": {false, 60 * s, s, 60*s + 2*time.Millisecond, syscall.ECONNRESET},
		"a short cut":           {false, 29 * s, 0, time.Hour, os.ErrDeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, _, pb, a, b := twoProcesses(t)
				mend := func() { n.Start("b", nil) }
				if c.powerCut {
					mustWrite(t, b, "still in the computer")
					pb.PowerCut()
					_ = b.Close() // reaches nobody
				} else {
					mend = n.Inject(memnet.Fault{Cut: true})
				}
				if c.back > 0 {
					time.AfterFunc(c.back, mend)
				}
				if c.write > 0 {
					time.AfterFunc(c.write, func() { _, _ = a.Write([]byte("x")) })
				}
				_ = a.SetReadDeadline(time.Now().Add(time.Hour))
				var err error
				if d := took(func() { _, err = a.Read(make([]byte, 1)) }); d != c.after || !errors.Is(err, c.want) {
					t.Errorf("after %v: %v; want after %v: %v", d, err, c.after, c.want)
				}
			})
		})
	}
}

func TestDialToAHostWithoutPower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, pa, pb, _, _ := twoProcesses(t)
		pb.PowerCut()
		var err error
		dial := func() { _, err = pa.Dial(context.Background(), "b:1") }
		if d := took(dial); d != 127*time.Second || !errors.Is(err, syscall.ETIMEDOUT) {
			t.Errorf("after %v: %v", d, err)
		}
		time.AfterFunc(time.Minute, func() { n.Start("b", nil) })
		if d := took(dial); d != time.Minute || !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("when it is back, after %v: %v", d, err)
		}
	})
}
