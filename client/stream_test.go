package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/server"
)

// The connection breaks after the node received the command and before it answered.
func TestBrokenStream(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
		t.Fatal(err)
	}
	for name, propose := range map[string]func(context.Context, []byte) (client.Result, error){"own": g.Propose, "none": g.ProposeWithoutSession} {
		release := c.Hang()
		done := make(chan error, 1)
		command := kv.Add(name, 1)
		go func() {
			_, err := propose(ctx, command)
			done <- err
		}()
		eventually.True(t, "a proposal waits", func() bool { return c.Waiting() == 1 })
		c.ports[0].relay.cut()
		if name == "none" {
			if err := <-done; !errors.Is(err, client.ErrOutcomeUnknown) {
				t.Errorf("without a session: %v", err)
			}
			release()
			continue
		}
		release()
		if err := <-done; err != nil {
			t.Errorf("in a session: %v", err)
		}
		if n := c.Executed(command); n != 1 {
			t.Errorf("in a session: executed %d times", n)
		}
	}
}

// If a node receives everything but answers nothing, like a paused process, the client asks
// another node.
func TestSilentNode(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *cluster) {
		g := c.group(nil)
		ctx := within(t, 20*time.Second)
		if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
			t.Fatal(err)
		}
		c.ports[0].relay.freeze(true)
		c.Lead(1)
		command := kv.Add("n", 1)
		if _, err := g.Propose(ctx, command); err != nil {
			t.Error(err)
		}
		if n := c.Executed(command); n != 1 {
			t.Errorf("executed %d times", n)
		}
	})
}

// A slow node still answers pings, so the client keeps waiting for it.
func TestSlowAnswersAreWaitedFor(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		const deadAfter = time.Second
		g := c.group(func(cfg *client.Config) { cfg.DeadAfter = deadAfter })
		ctx := within(t, 20*time.Second)
		if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
			t.Fatal(err)
		}
		before := c.ports[0].relay.streams()
		release := c.Hang()
		done := make(chan error, 1)
		go func() {
			_, err := g.ProposeWithoutSession(ctx, kv.Put("k", nil, 0))
			done <- err
		}()
		select {
		case err := <-done:
			t.Errorf("the client stopped waiting: %v", err)
		case <-time.After(3 * deadAfter):
		}
		release()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if after := c.ports[0].relay.streams(); after != before {
			t.Errorf("the client reopened the stream %d times", after-before)
		}
	})
}

func TestCallerGivesUp(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	if _, err := g.Propose(within(t, 20*time.Second), kv.Put("warm", nil, 0)); err != nil {
		t.Fatal(err)
	}
	release := c.Hang()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	command := bytes.Clone(kv.Put("k", []byte("mine"), 0))
	go func() {
		_, err := g.Propose(ctx, command)
		clear(command) // the caller may reuse it now
		done <- err
	}()
	eventually.True(t, "a proposal waits", func() bool { return c.Waiting() == 1 })
	cancel()
	if err := <-done; client.HappenedOf(err) != client.Maybe || !errors.Is(err, context.Canceled) {
		t.Errorf("%v (happened %v)", err, client.HappenedOf(err))
	}
	release()
}

// A command whose context has already ended is not sent, even if the stream is open and idle.
func TestEndedContextSendsNothing(t *testing.T) {
	g := start(t, 1, nil).group(nil)
	ctx := within(t, 20*time.Second)
	ended, cancel := context.WithCancel(ctx)
	cancel()
	for name, propose := range map[string]func(context.Context, []byte) (client.Result, error){
		"in a session": g.Propose, "without a session": g.ProposeWithoutSession,
	} {
		before, err := propose(ctx, kv.Put("k", nil, 0))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := propose(ended, kv.Put("k", nil, 0)); client.HappenedOf(err) != client.No || !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v (happened: %v)", name, err, client.HappenedOf(err))
		}
		after, err := propose(ctx, kv.Put("k", nil, 0))
		if err != nil || after.Token.Number != before.Token.Number+1 {
			t.Errorf("%s: command %d is followed by command %d: %v", name, before.Token.Number, after.Token.Number, err)
		}
	}
}

// Concurrent calls share one connection.
func TestCallsShareAStream(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
		t.Fatal(err)
	}
	before := c.ports[0].relay.streams()
	var wg sync.WaitGroup
	for i := range 500 {
		wg.Go(func() {
			var err error
			if i%2 == 0 {
				_, err = g.Propose(ctx, kv.Put(fmt.Sprint(i), nil, 0))
			} else {
				_, err = g.Query(ctx, kv.GetQuery("warm"), client.ReadOptions{Consistency: client.Consistency(i % 3)})
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := c.ports[0].relay.streams() - before; n != 0 {
		t.Errorf("%d connections were made for calls on one stream", n)
	}
}

// In-flight calls are limited; calls over the limit wait.
func TestInFlightIsBounded(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		g := c.group(func(cfg *client.Config) { cfg.InFlightMax, cfg.InFlightBytes = 4, 100 })
		ctx := within(t, 20*time.Second)
		if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
			t.Fatal(err)
		}
		release := c.Hang()
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				if _, err := g.Propose(ctx, kv.Put(fmt.Sprint(i), bytes.Repeat([]byte("x"), i*10), 0)); err != nil {
					t.Error(err)
				}
			})
		}
		eventually.True(t, "a proposal waits", func() bool { return c.Waiting() > 0 })
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		_, err := g.ProposeWithoutSession(short, bytes.Repeat([]byte("y"), 99))
		cancel()
		if client.CodeOf(err) != pb.CodeDeadline || client.HappenedOf(err) != client.No {
			t.Errorf("%v", err)
		}
		if n := c.Waiting(); n > 4 {
			t.Errorf("%d calls are in flight, want at most 4", n)
		}
		release()
		wg.Wait()
	})
}

// When the server stops reading because too much is in flight, nothing is lost.
func TestServerBackPressure(t *testing.T) {
	c := start(t, 1, func(cfg *server.Config) { cfg.StreamCallsMax = 3 })
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	var wg sync.WaitGroup
	for i := range 100 {
		wg.Go(func() {
			for j := range 5 {
				if _, err := g.Propose(ctx, kv.Put(fmt.Sprint(i, j), nil, 0)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	if n := c.Number(); n != 500 {
		t.Errorf("%d commands were executed, want 500", n)
	}
}

// Many callers together must not hammer a node that is down.
func TestReconnectsWithPauses(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		g := c.group(func(cfg *client.Config) { cfg.PauseMin, cfg.PauseMax = 50*time.Millisecond, 200*time.Millisecond })
		ctx := within(t, 20*time.Second)
		if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
			t.Fatal(err)
		}
		c.ports[0].stop()
		// A command that is sent on the old stream has an unknown outcome.
		eventually.True(t, "the client notices that its stream has ended", func() bool { return !client.HasStream(g) })
		before := c.ports[0].relay.dialled()
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		var wg sync.WaitGroup
		for range 200 {
			wg.Go(func() {
				if _, err := g.ProposeWithoutSession(short, kv.Put("k", nil, 0)); client.HappenedOf(err) != client.No {
					t.Errorf("%v", err)
				}
			})
		}
		wg.Wait()
		// The first pause is at least 50 ms.
		if n := c.ports[0].relay.dialled() - before; n < 1 || n > 30 {
			t.Errorf("200 callers made %d connection attempts in a second", n)
		}
		c.ports[0].restart()
		if _, err := g.Propose(ctx, kv.Put("k", nil, 0)); err != nil {
			t.Error(err)
		}
	})
}

// Together the callers' commands exceed what a node accepts in one message.
func TestManyLargeCommandsAtOnce(t *testing.T) {
	c := start(t, 1, func(cfg *server.Config) { cfg.CommandBytesMax = 1 << 20 }) // the limit in earlier releases
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	value := make([]byte, 200<<10)
	var all sync.WaitGroup
	for i := range 32 {
		all.Go(func() {
			if _, err := g.ProposeWithoutSession(ctx, kv.Put(fmt.Sprint(i), value, 0)); err != nil {
				t.Errorf("caller %d: %v", i, err)
			}
		})
	}
	all.Wait()
	_, err := g.Propose(ctx, make([]byte, pb.CommandBytesMax+1))
	if !errors.Is(err, client.ErrTooLarge) || !strings.Contains(err.Error(), "limits.command_bytes") {
		t.Errorf("a command over the limit of every group: %v", err)
	}
}

// A group name that is not UTF-8 must not end the connection, which other calls use too.
func TestGroupNameThatIsNotUTF8(t *testing.T) {
	c := start(t, 1, nil)
	cl := c.client(nil)
	ctx := within(t, 20*time.Second)
	if _, err := cl.Group("a\xff").ProposeWithoutSession(ctx, kv.Put("k", nil, 0)); !errors.Is(err, client.ErrNoSuchGroup) || client.HappenedOf(err) != client.No {
		t.Error(err)
	}
}
