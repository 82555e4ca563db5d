package enginetest

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/history"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// checkHistory checks the whole history for linearizability.
func (c *cluster) checkHistory() {
	c.t.Helper()
	c.history.Verify(c.t, "the clients", 2*time.Minute)
}

// client is a caller with a session. It makes one call at a time.
type client struct {
	c       *cluster
	id      int
	session service.SessionID
	opened  bool
	seq     uint64
	rng     *rand.Rand
	reads   service.Consistency
}

// load runs clients until the returned function is called. That function waits for the
// clients and returns how many operations were answered.
func (c *cluster) load(clients int) (stop func() int) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var answered atomic.Int64
	for i := range clients {
		wg.Go(guard(c.t, func() {
			cl := c.newClient(i)
			for ctx.Err() == nil {
				if cl.step(ctx) {
					answered.Add(1)
				}
			}
		}))
	}
	stop = func() int {
		cancel()
		wg.Wait()
		return int(answered.Load())
	}
	c.loads = append(c.loads, stop)
	return stop
}

func (c *cluster) newClient(i int) *client {
	cl := &client{c: c, id: i, rng: rand.New(rand.NewPCG(uint64(i), 7))}
	// In the session of an earlier load, its commands would be taken for retries.
	binary.LittleEndian.PutUint64(cl.session[8:], c.sessions.Add(1))
	return cl
}

const clientTimeout = 3 * time.Second

// step performs one operation and retries it until it is answered. If the client is
// stopped before it gets an answer, the outcome stays unknown. step pauses between
// operations, because porcupine cannot check very long histories.
func (cl *client) step(ctx context.Context) bool {
	i := history.Input{Key: fmt.Sprintf("k%d", cl.rng.IntN(4))}
	switch cl.rng.IntN(5) {
	case 0, 1:
		cl.seq++
		i.Kind, i.Value = history.Put, fmt.Sprintf("%d.%d", cl.id, cl.seq)
	case 2:
		cl.seq++
		i.Kind, i.Key = history.Add, "n"+i.Key
	case 3:
		i.Kind = history.Get
	default:
		i.Kind, i.Key = history.Count, "n"+i.Key
	}
	call := cl.c.history.Begin(cl.id, i)
	out, err := cl.do(ctx, i)
	switch {
	case err == nil:
		call.Answered(out)
	case engine.HappenedOf(err) == engine.No:
		return false // it had no effect, so it need not be in the history
	default:
		call.Unanswered()
	}
	select {
	// Never 0: with the race detector and virtual time, Go 1.26 can crash if a timer has expired
	// before the select begins.
	case <-time.After(time.Duration(1+cl.rng.IntN(20)) * time.Millisecond):
	case <-ctx.Done():
	}
	return err == nil
}

// do tries the replicas in turn until one answers. The session makes it safe to send a
// command again.
func (cl *client) do(ctx context.Context, i history.Input) (history.Output, error) {
	var last error = engine.ErrDeadline
	maybe := false
	for try := 0; ctx.Err() == nil; try++ {
		live := cl.c.groups()
		if len(live) == 0 {
			time.Sleep(10 * time.Millisecond)
			continue
		}
		g := live[(cl.id+try)%len(live)]
		if !cl.opened && !cl.open(ctx, g) {
			time.Sleep(10 * time.Millisecond)
			continue
		}
		out, err := cl.once(ctx, g, i)
		if err == nil {
			return out, nil
		}
		last = err
		switch engine.HappenedOf(err) {
		case engine.Maybe:
			maybe = true
		case engine.Yes:
			return history.Output{}, err
		}
		// During an outage, retry less and less often, as real clients do.
		time.Sleep(time.Duration(1+cl.rng.IntN(10)) * time.Millisecond * time.Duration(min(1+try/50, 50)))
	}
	if maybe {
		return history.Output{}, engine.ErrMaybe
	}
	return history.Output{}, last
}

func (cl *client) open(ctx context.Context, g *replica.Group) bool {
	ctx, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	cl.opened = g.OpenSession(ctx, cl.session, service.SessionOptions{}) == nil
	return cl.opened
}

func (cl *client) once(ctx context.Context, g *replica.Group, i history.Input) (history.Output, error) {
	ctx, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	if i.Kind == history.Get || i.Kind == history.Count {
		a, err := query(ctx, g, service.ReadQuery{Data: getQuery(i.Key), Consistency: cl.reads})
		if err != nil {
			return history.Output{}, err
		}
		return decodeRead(a.Value)
	}
	data := kv.Put(i.Key, []byte(i.Value), 0)
	if i.Kind == history.Add {
		data = kv.Add(i.Key, 1)
	}
	r, err := g.Propose(ctx, service.Command{Data: data, Session: service.Session{ID: cl.session, Seq: cl.seq, AckedBelow: cl.seq}})
	if err != nil {
		return history.Output{}, err
	}
	o, err := kv.DecodeOutcome(r.Value)
	if err != nil || r.Err != "" {
		return history.Output{}, fmt.Errorf("answer %q %q: %w", r.Value, r.Err, err)
	}
	cl.c.acknowledge(r.Token.Number, data)
	return history.Output{Number: o.Number}, nil
}

func getQuery(key string) []byte { return kv.GetQuery(key) }

func decodeRead(b []byte) (history.Output, error) {
	item, found, err := kv.DecodeItem(b)
	if err != nil || !found {
		return history.Output{}, err
	}
	var n int64
	_, _ = fmt.Sscan(string(item.Value), &n) // for counters; the error for other values does not matter
	return history.Output{Value: string(item.Value), Number: n}, nil
}

// groups returns the running replicas. Clients may call it while nodes are started or
// crashed.
func (c *cluster) groups() []*replica.Group {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []*replica.Group
	for _, n := range c.nodes {
		if n.g != nil {
			out = append(out, n.g)
		}
	}
	return out
}

// write proposes a command until it is executed, and returns its receipt.
func (c *cluster) write(data []byte) service.Receipt {
	c.t.Helper()
	var rec service.Receipt
	c.until("a write", func() bool {
		for _, g := range c.groups() {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			r, err := g.Propose(ctx, service.Command{Data: data})
			cancel()
			if err == nil {
				rec = r
				c.acknowledge(r.Token.Number, data)
				return true
			}
		}
		return false
	})
	return rec
}

// fill executes n small commands, up to 1000 in flight.
func (c *cluster) fill(n int) {
	c.t.Helper()
	for end := time.Now().Add(within); n > 0; {
		if time.Now().After(end) {
			c.t.Fatalf("not within %s: a command\n%s", within, c.describe())
		}
		l := c.leader()
		cs := make([]service.Command, min(n, 1000))
		for i := range cs {
			cs[i].Data = kv.Put(fmt.Sprintf("fill%d", i%100), []byte("v"), 0)
		}
		var wg sync.WaitGroup
		var done atomic.Int64
		wg.Add(len(cs))
		ctx, cancel := context.WithTimeout(context.Background(), within)
		l.g.ProposeAsync(ctx, cs, func(i int, r service.Receipt, err error) {
			if err == nil {
				done.Add(1)
				c.acknowledge(r.Token.Number, cs[i].Data)
			}
			wg.Done()
		})
		wg.Wait()
		cancel()
		if done.Load() > 0 {
			n, end = n-int(done.Load()), time.Now().Add(within)
		}
	}
}

// acknowledge records that a client was told that a command was executed.
func (c *cluster) acknowledge(number uint64, data []byte) {
	c.mu.Lock()
	c.acked[number] = string(data)
	c.mu.Unlock()
}

// readsAsked counts the reads of the tests. An engine or group can be read in two ways: the call
// returns the answer, or the caller passes a function that is called with the answer. The tests
// use the two ways in turn.
var readsAsked atomic.Int64

// readIndex calls ReadIndex or ReadIndexAsync.
func readIndex(ctx context.Context, e engine.Engine) (engine.Position, error) {
	a, ok := e.(engine.AsyncReader)
	if !ok || readsAsked.Add(1)%2 == 0 {
		return e.ReadIndex(ctx)
	}
	type answer struct {
		at  engine.Position
		err error
	}
	got := make(chan answer, 1)
	a.ReadIndexAsync(func(at engine.Position, err error) { got <- answer{at, err} })
	select {
	case x := <-got:
		return x.at, x.err
	case <-ctx.Done():
		return 0, engine.ErrNoQuorum
	}
}

// query calls Query or QueryAsync.
func query(ctx context.Context, g *replica.Group, q service.ReadQuery) (service.Answer, error) {
	if readsAsked.Add(1)%2 == 0 {
		return g.Query(ctx, q)
	}
	type answer struct {
		a   service.Answer
		err error
	}
	got := make(chan answer, 1)
	g.QueryAsync(ctx, []service.ReadQuery{q}, func(_ int, a service.Answer, err error) { got <- answer{a, err} })
	x := <-got // needs no timeout: QueryAsync returns an error when ctx ends
	return x.a, x.err
}
