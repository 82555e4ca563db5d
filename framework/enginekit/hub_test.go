package enginekit_test

import (
	"errors"
	"io"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// echoHub is an engine's hub. It sends back all bytes that it receives.
type echoHub struct {
	*enginekit.Hub
	ended chan struct{} // closed when a connection has ended
}

func openEcho(base *enginekit.Hub) (*echoHub, error) {
	h := &echoHub{Hub: base, ended: make(chan struct{})}
	return h, h.Listen(engine.PlaneVSR, func(c engine.PeerConn) {
		_, _ = io.Copy(c, c)
		close(h.ended)
	})
}

func connect(t *testing.T, w *testnet.Network, id engine.NodeID) *streamnet.Net {
	t.Helper()
	n, err := w.Connect(id, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return n
}

func join(t *testing.T, hubs *enginekit.Hubs[*echoHub], s engine.Streams) *echoHub {
	t.Helper()
	h, err := hubs.Join(s, openEcho)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// TestHubLastsUntilTheLastGroupLeaves: all groups of a node share one hub. When the last
// group leaves, the hub's connections end, and Leave waits for the hub's goroutines. Then
// another hub can listen.
func TestHubLastsUntilTheLastGroupLeaves(t *testing.T) {
	w := testnet.InMemory(memnet.Quality{})
	a, b := connect(t, w, "a"), connect(t, w, "b")
	var hubs enginekit.Hubs[*echoHub]
	h := join(t, &hubs, a)
	if join(t, &hubs, a) != h {
		t.Error("two groups of a node have different hubs")
	}
	other := join(t, &hubs, b)
	defer other.Leave()
	if other == h {
		t.Error("two nodes have the same hub")
	}
	h.Leave()
	c, err := other.Streams.Dial(t.Context(), "a", engine.PlaneVSR, engine.GroupIdentity{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
		t.Fatalf("the hub has ended before its last group left: %v", err)
	}
	waited := false
	h.Go(func() { <-h.Context().Done(); <-h.ended; waited = true })
	h.Leave()
	if !waited {
		t.Error("Leave has not waited for a goroutine")
	}
	if h.Go(func() { t.Error("a goroutine was started after the end") }) {
		t.Error("Go returns true after the end")
	}
	next := join(t, &hubs, a)
	defer next.Leave()
	if next == h {
		t.Error("a hub was used again after its end")
	}
}

// TestHubThatCannotOpen: after an error, the next group can open the hub.
func TestHubThatCannotOpen(t *testing.T) {
	s := connect(t, testnet.InMemory(memnet.Quality{}), "a")
	var hubs enginekit.Hubs[*echoHub]
	broken := errors.New("broken")
	if _, err := hubs.Join(s, func(base *enginekit.Hub) (*echoHub, error) {
		h, err := openEcho(base)
		return h, errors.Join(err, broken)
	}); !errors.Is(err, broken) {
		t.Fatalf("Join returned %v", err)
	}
	join(t, &hubs, s).Leave()
}

// TestHubOfIncomparableStreams: if the type of the streams does not support ==, each group
// gets a hub of its own.
func TestHubOfIncomparableStreams(t *testing.T) {
	type wrapped struct {
		engine.Streams
		_ func()
	}
	s := wrapped{Streams: connect(t, testnet.InMemory(memnet.Quality{}), "a")}
	var hubs enginekit.Hubs[*enginekit.Hub]
	open := func(base *enginekit.Hub) (*enginekit.Hub, error) { return base, nil }
	first, err := hubs.Join(s, open)
	second, err2 := hubs.Join(s, open)
	if err := errors.Join(err, err2); err != nil || first == second {
		t.Errorf("the hubs are %p and %p, err %v", first, second, err)
	}
	first.Leave()
	if second.Context().Err() != nil {
		t.Error("the second hub has ended with the first")
	}
	second.Leave()
}
