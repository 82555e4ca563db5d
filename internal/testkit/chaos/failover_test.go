//go:build unix

package chaos

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// prober writes through one client, and records when each write began and when it was
// acknowledged. Any error fails the test.
type prober struct {
	t    *testing.T
	stop context.CancelFunc
	all  sync.WaitGroup
	acks atomic.Int64

	mu     sync.Mutex
	writes []span
}

type span struct{ begun, acked time.Time }

const probers = 4

func startProber(t *testing.T, addresses []string) *prober {
	t.Helper()
	c, err := client.New(client.Config{Addresses: addresses})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &prober{t: t, stop: cancel}
	for i := range probers {
		p.all.Go(func() { p.write(ctx, c.Group(group).KV(), fmt.Sprintf("probe%d", i)) })
	}
	t.Cleanup(func() { p.end(); _ = c.Close() })
	return p
}

func (p *prober) write(ctx context.Context, kv client.KV, key string) {
	for ctx.Err() == nil {
		begun := time.Now()
		op, cancel := context.WithTimeout(context.Background(), patience)
		_, err := kv.Put(op, key, []byte(key), 0)
		cancel()
		if err != nil {
			p.t.Errorf("a client got %s: %v", client.CodeOf(err), err)
			return
		}
		p.mu.Lock()
		p.writes = append(p.writes, span{begun, time.Now()})
		p.mu.Unlock()
		p.acks.Add(1)
		time.Sleep(either(20*time.Millisecond, 0)) // no pause with -long, because a pause would make the measurements less exact
	}
}

func (p *prober) end() {
	p.stop()
	p.all.Wait()
}

func (p *prober) more(n int64) {
	p.t.Helper()
	from := p.acks.Load()
	eventually.NoError(p.t, fmt.Sprintf("%d more writes are acknowledged", n), func() error {
		if got := p.acks.Load() - from; got < n {
			return fmt.Errorf("%d were", got)
		}
		return nil
	})
}

// gap returns the time from the beginning of a fault to the next acknowledged write. It
// ignores writes that began before the fault was complete, because their acknowledgements
// may already have been on their way.
func (p *prober) gap(began, done time.Time) time.Duration {
	p.t.Helper()
	var first time.Time
	eventually.NoError(p.t, "a write after the fault is acknowledged", func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, w := range p.writes {
			if w.begun.After(done) && (first.IsZero() || w.acked.Before(first)) {
				first = w.acked
			}
		}
		if first.IsZero() {
			return fmt.Errorf("none of %d", len(p.writes))
		}
		return nil
	})
	return first.Sub(began)
}

// longest returns the longest time between two acknowledgements after the given time.
func (p *prober) longest(since time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	slices.SortFunc(p.writes, func(a, b span) int { return a.acked.Compare(b.acked) })
	longest, last := time.Duration(0), since
	for _, w := range p.writes {
		if w.acked.After(since) {
			longest, last = max(longest, w.acked.Sub(last)), w.acked
		}
	}
	return longest
}

func (p *prober) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes = p.writes[:0]
}

// report logs the measured times. It sets no limits, because the times depend on the
// computer.
func report(t *testing.T, what string, all []time.Duration) {
	t.Helper()
	slices.SortFunc(all, cmp.Compare)
	at := func(share int) time.Duration {
		return all[(len(all)*share+99)/100-1].Round(time.Millisecond / 10)
	}
	t.Logf("%s, %d times: p50 %s, p99 %s, max %s", what, len(all), at(50), at(99), at(100))
}

// TestFailover_extended measures the time from a kill -9 of the leader to the next acknowledged
// write. It also measures the longest time without acknowledgements during a leadership
// transfer. The clients know all nodes. With the flag -long, the nodes use the default
// gossip timing.
func TestFailover_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: either("local", ""), builtin: true})
		p := startProber(t, c.addresses())
		p.more(either[int64](20, 100))
		times := rounds(1, 100)
		var gaps []time.Duration
		for range times {
			c.settled()
			p.more(either[int64](20, 100))
			p.forget()
			victim := c.leader()
			moment := time.Now()
			c.kill(victim)
			gaps = append(gaps, p.gap(moment, time.Now()))
			c.start(victim)
		}
		report(t, engine+": kill -9 of the leader to the next acknowledged write", gaps)
		gaps = nil
		for range times {
			c.settled()
			p.more(either[int64](20, 100))
			p.forget()
			moment := time.Now()
			handOver(t, c, c.leader())
			p.more(either[int64](20, 100))
			gaps = append(gaps, p.longest(moment))
		}
		report(t, engine+": longest wait for an acknowledgement around a handover", gaps)
		p.end()
		c.settled()
		c.same()
	})
}

// handOver transfers the leadership from the given node to another node, and waits until
// that node leads.
func handOver(t *testing.T, c *agents, old *node) {
	t.Helper()
	ctx, to := eventually.Context(t), c.others(old)[0].name
	failed := 0
	eventually.NoError(t, to+" leads", func() error { // on a busy computer, an election may come in between
		if _, err := old.rpc.Transfer(ctx, &pb.TransferRequest{Group: group, ToNode: to}); err != nil {
			if failed++; failed == 3 {
				t.Fatalf("hand over from %s to %s, for the third time: %v", old.name, to, err)
			}
			return fmt.Errorf("hand over from %s: %w", old.name, err)
		}
		if now := c.leader().name; now != to {
			return fmt.Errorf("%s does", now)
		}
		return nil
	})
}
