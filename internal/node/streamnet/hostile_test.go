package streamnet_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// sendBytes sends bytes to an address and waits until the other side closes the
// connection.
func sendBytes(t *testing.T, addr string, p []byte) (answer []byte) {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(30 * time.Second))
	_, _ = c.Write(p)
	answer, err = io.ReadAll(c)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after %q the connection stays open", p[:min(len(p), 20)])
	}
	return answer
}

func TestGarbageIsDropped(t *testing.T) {
	w := newWorld(t, nil)
	a, b := w.node("a"), w.node("b")
	l := listen(t, b, engine.PlaneRaft, someGroup)
	addr := b.Addr().String()
	goroutines := runtime.NumGoroutine()

	rng := rand.New(rand.NewPCG(1, 2))
	noise := make([]byte, 100_000)
	for i := range noise {
		noise[i] = byte(rng.Uint32())
	}
	for name, c := range map[string]struct {
		send []byte
		why  string
	}{
		"HTTP":         {[]byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), "garbage"},
		"noise":        {noise, "garbage"},
		"zeros":        {make([]byte, 4096), "garbage"},
		"huge length":  {append([]byte("DRCY\x01\x01\xff\xff\x00\x00\x00\x00"), noise...), "damaged"},
		"bad checksum": {append([]byte("DRCY\x01\x01\x00\x10\x00\x00\x00\x00"), make([]byte, 16)...), "damaged"},
	} {
		before := max(b.value(t, "dropped_total/"+c.why), 0)
		if got := sendBytes(t, addr, c.send); len(got) > 0 {
			t.Errorf("%s: answered with %q", name, got)
		}
		eventually.True(t, name+" counted as "+c.why, func() bool { return b.value(t, "dropped_total/"+c.why) == before+1 })
	}
	for range 200 {
		p := noise[:rng.IntN(200)]
		sendAndClose(t, addr, p)
	}
	eventually.True(t, "the end of all handshakes", func() bool { return b.value(t, "handshakes") == 0 })
	eventually.True(t, "goroutines as before", func() bool { return runtime.NumGoroutine() <= goroutines })
	if got := b.value(t, "connections"); got != 0 {
		t.Errorf("%v connections are counted", got)
	}
	if !strings.Contains(b.log.String(), "HTTP") {
		t.Error("the log does not mention HTTP")
	}
	mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
	send(t, mine, theirs, "business goes on")
}

// sendAndClose sends bytes and closes the connection without waiting for an answer.
func sendAndClose(t *testing.T, addr string, p []byte) {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = c.Write(p)
	_ = c.Close()
}

func TestTruncatedHellos(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		a, b := w.node("a"), w.node("b")
		l := listen(t, b, engine.PlaneRaft, someGroup)
		whole := recordHello(t, w, a)
		for n := range len(whole) {
			c, err := w.net.Dialer("x")(context.Background(), b.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = c.Write(whole[:n])
			_ = c.Close()
		}
		synctest.Wait()
		if got := b.value(t, "handshakes"); got != 0 {
			t.Errorf("%v handshakes go on", got)
		}
		if got := b.value(t, "dropped_total/ended"); got != float64(len(whole)) {
			t.Errorf("%v of %d were counted", got, len(whole))
		}
		mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		send(t, mine, theirs, "business goes on")
	})
}

// recordHello returns the bytes that a node sends when it dials node "b". The test's own
// server takes b's place.
func recordHello(t *testing.T, w *streamWorld, a *testNode) []byte {
	t.Helper()
	at, _ := w.resolve("b")
	defer w.set("b", at)
	l, err := w.net.Listen("recorder:1")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	w.set("b", "recorder:1")
	got := make(chan []byte, 1)
	go func() {
		c, err := l.Accept()
		if err != nil {
			t.Error(err)
			got <- nil
			return
		}
		defer c.Close()
		p := make([]byte, 2048)
		n, _ := c.Read(p)
		got <- p[:n]
	}()
	if _, err := a.Dial(context.Background(), "b", engine.PlaneRaft, someGroup); err == nil {
		t.Fatal("connected to a recorder")
	}
	return <-got
}

func TestHandshakeWithAnotherVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		a, b := w.node("a"), w.node("b")
		listen(t, b, engine.PlaneRaft, someGroup)
		// A relay between the two nodes changes the version in a's hello to 2.
		relay, err := w.net.Listen("relay:1")
		if err != nil {
			t.Fatal(err)
		}
		defer relay.Close()
		at := b.Addr().String()
		go func() {
			in, err := relay.Accept()
			if err != nil {
				t.Error(err)
				return
			}
			defer in.Close()
			out, err := w.net.Dialer("relay")(context.Background(), at)
			if err != nil {
				t.Error(err)
				return
			}
			defer out.Close()
			p := make([]byte, 2048)
			n, _ := in.Read(p)
			p[4] = 3
			_, _ = out.Write(p[:n])
			_, _ = io.Copy(in, out)
		}()
		w.set("b", "relay:1")
		_, err = a.Dial(context.Background(), "b", engine.PlaneRaft, someGroup)
		wantRefused(t, err, "b", engine.RefusedVersion)
		if !strings.Contains(err.Error(), "version 2") || !strings.Contains(err.Error(), "version 3") {
			t.Errorf("%v does not name both versions", err)
		}
	})
}

// A refusal must arrive whole even if the accepting side has not read all bytes.
// Closing a connection with unread bytes sends a reset, which could overtake the
// refusal.
func TestRefusalArrivesBeforeTheReset(t *testing.T) {
	w := newWorld(t, nil)
	b := w.node("b")
	m := newWorld(t, memnet.New(1))
	hello := recordHello(t, m, m.node("a"))
	c, err := net.Dial("tcp", b.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(30 * time.Second))
	if _, err := c.Write(append(hello, make([]byte, 5000)...)); err != nil {
		t.Fatal(err)
	}
	answer, err := io.ReadAll(c)
	if err != nil || !strings.Contains(string(answer), "is not open on this node") {
		t.Errorf("got %q, %v", answer, err)
	}
}

// fakeServer answers every connection with the same bytes.
func fakeServer(t *testing.T, w *streamWorld, id engine.NodeID, answer []byte) {
	t.Helper()
	l, err := w.net.Listen(string(id))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	w.set(id, l.Addr().String())
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = c.Read(make([]byte, 2048))
			_, _ = c.Write(answer)
			_ = c.Close()
		}
	}()
}

func TestDialChecksTheWelcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		a, b := w.node("a"), w.node("b")
		listen(t, b, engine.PlaneRaft, someGroup)
		// Record the welcome that b gives to a's hello. Another server replays it
		// below.
		conn, err := w.net.Dialer("x")(context.Background(), b.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write(recordHello(t, w, a))
		p := make([]byte, 2048)
		n, err := conn.Read(p)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		welcome := p[:n]

		w.set("b", "")
		fakeServer(t, w, "good", welcome)
		at, _ := w.resolve("good")
		w.set("b", at)
		if c, err := a.Dial(context.Background(), "b", engine.PlaneRaft, someGroup); err != nil {
			t.Errorf("the welcome itself: %v", err)
		} else {
			_ = c.Close()
		}
		for name, c := range map[string]struct {
			to    engine.NodeID
			plane engine.Plane
			group engine.GroupIdentity
			code  engine.RefusalCode
		}{
			"another node":        {"good", engine.PlaneRaft, someGroup, engine.RefusedNode},
			"another plane":       {"b", engine.PlaneBulk, someGroup, engine.RefusedMalformed},
			"another group":       {"b", engine.PlaneRaft, engine.GroupIdentity{ID: engine.UUID{9}, Incarnation: 2}, engine.RefusedMalformed},
			"another incarnation": {"b", engine.PlaneRaft, engine.GroupIdentity{ID: someGroup.ID, Incarnation: 9}, engine.RefusedMalformed},
		} {
			_, err := a.Dial(context.Background(), c.to, c.plane, c.group)
			var r *engine.RefusedError
			if !errors.As(err, &r) || r.Code != c.code {
				t.Errorf("%s: %v", name, err)
			}
		}
		stranger := w.node("stranger", func(c *streamnet.Config) {
			c.Self = "a"
			c.Cluster = func() engine.UUID { return engine.UUID{2} }
		})
		_, err = stranger.Dial(context.Background(), "b", engine.PlaneRaft, someGroup)
		wantRefused(t, err, "b", engine.RefusedCluster)

		for i, answer := range [][]byte{{}, []byte("HTTP/1.1 400 Bad Request\r\n"), welcome[:len(welcome)-1], bytes.Repeat([]byte{0xff}, 4096), []byte("DRCY\x01\x03\x00\x00\x00\x00\x00\x00")} {
			id := engine.NodeID(rune('p' + i))
			fakeServer(t, w, id, answer)
			if _, err := a.Dial(context.Background(), id, engine.PlaneRaft, someGroup); err == nil {
				t.Errorf("connected to a server that answers %q", answer)
			}
		}
	})
}

func TestHandshakeTimeout(t *testing.T) {
	for name, c := range map[string]struct {
		every time.Duration // interval between two bytes; 0: no bytes at all
		after time.Duration
	}{
		"silent":  {0, 5 * time.Second},
		"trickle": {time.Second, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, memnet.New(1))
				b := w.node("b")
				conn, err := w.net.Dialer("x")(context.Background(), b.Addr().String())
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				start := time.Now()
				var trickle sync.WaitGroup
				defer trickle.Wait()
				if c.every > 0 {
					trickle.Go(func() {
						for _, x := range []byte("DRCY\x01\x01\x02\x00\x00\x00\x00\x00" + strings.Repeat("x", 600)) {
							if _, err := conn.Write([]byte{x}); err != nil {
								return
							}
							time.Sleep(c.every)
						}
					})
				}
				if _, err := conn.Read(make([]byte, 1)); err == nil {
					t.Error("got an answer")
				}
				if d := time.Since(start); d != c.after {
					t.Errorf("cut off after %v, want %v", d, c.after)
				}
				synctest.Wait()
				if got := b.value(t, "dropped_total/timeout"); got != 1 {
					t.Errorf("counted %v times", got)
				}
			})
		})
	}
}

// 400 callers do not finish their handshake. The unfinished handshakes must use little
// memory, and another node must still be able to connect.
func TestIdleHandshakesAreBounded(t *testing.T) {
	// This TLS hello is incomplete and stops just below the limit, handshakeBytesMax. TLS
	// keeps all of it in memory while it waits for the rest.
	endless := append([]byte("\x16\x03\x01\x40\x00\x01\x00\xff\xff"), make([]byte, 15<<10)...)
	for name, c := range map[string]struct {
		tls  bool
		says []byte
	}{
		"plain":   {false, []byte("DRCY\x01\x01\x04\x00abcdefgh")},
		"tls":     {true, []byte("\x16")},
		"largest": {true, endless},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, nil)
			pki := newPKI(t)
			settings := func(id string) func(*streamnet.Config) {
				return func(s *streamnet.Config) {
					s.HandshakeTimeout, s.IdleTimeout = time.Minute, time.Minute
					if s.Name = id; c.tls {
						s.TLS = pki.node(t, id)
					}
				}
			}
			a, b := w.node("a", settings("a")), w.node("b", settings("b"))
			l := listen(t, b, engine.PlaneRaft, someGroup)
			warm, warmed := link(t, a, "b", l, engine.PlaneRaft, someGroup)
			send(t, warm, warmed, "warm")

			before := memoryInUse()
			var idle []net.Conn
			for range 400 {
				conn, err := net.Dial("tcp", b.Addr().String())
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				_, _ = conn.Write(c.says)
				idle = append(idle, conn)
			}
			// The port is a real one, so a node of another test may call too.
			eventually.True(t, "the oldest callers' end", func() bool { return b.value(t, "dropped_total/displaced") >= 400-256 })
			if got := b.value(t, "handshakes"); got > 256 {
				t.Errorf("%v handshakes go on", got)
			}
			per := (int64(memoryInUse()) - int64(before)) / 256
			t.Logf("%d bytes for each idle caller", per)
			if per > 64<<10 {
				t.Errorf("%d bytes for each idle caller, at most %d are allowed", per, 64<<10)
			}
			if log := b.log.String(); log != "" {
				t.Errorf("displaced callers are in the log: %s", log)
			}
			_ = idle[0].SetReadDeadline(time.Now().Add(30 * time.Second))
			if _, err := idle[0].Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the oldest caller is still there: %v", err)
			}
			mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
			send(t, mine, theirs, "a node gets in")
		})
	}
}

func memoryInUse() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapInuse + m.StackInuse
}

// noDescriptors is a listener that reports for a while that the process has no file
// descriptors left.
type noDescriptors struct {
	net.Listener
	failures atomic.Int32
}

func (l *noDescriptors) Accept() (net.Conn, error) {
	if l.failures.Add(-1) >= 0 {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: syscall.EMFILE}
	}
	return l.Listener.Accept()
}

func TestAcceptRetriesWithoutFileDescriptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		a := w.node("a")
		b := w.node("b", func(c *streamnet.Config) {
			l := &noDescriptors{Listener: c.Listener}
			l.failures.Store(12)
			c.Listener = l
		})
		l := listen(t, b, engine.PlaneRaft, someGroup)
		mine, theirs := link(t, a, "b", l, engine.PlaneRaft, someGroup)
		send(t, mine, theirs, "in the end")
		if !strings.Contains(b.log.String(), "too many open files") {
			t.Errorf("the log does not mention the error: %q", b.log)
		}
	})
}

func TestGarbageDoesNotFillTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, memnet.New(1))
		b := w.node("b")
		sendGarbage := func() {
			c, err := w.net.Dialer("x")(context.Background(), b.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = c.Write([]byte("garbage and more of it"))
			_, _ = io.ReadAll(c)
			_ = c.Close()
		}
		for range 1000 {
			sendGarbage()
		}
		if lines := strings.Count(b.log.String(), "\n"); lines < 5 || lines > 50 {
			t.Errorf("1,000 callers made %d lines", lines)
		}
		time.Sleep(2 * time.Second)
		sendGarbage()
		synctest.Wait()
		if !strings.Contains(b.log.String(), "lines=980") {
			t.Errorf("the log does not say how many lines were suppressed: %s", b.log)
		}
		if got := b.value(t, "dropped_total/garbage"); got != 1001 {
			t.Errorf("%v are counted", got)
		}
	})
}
