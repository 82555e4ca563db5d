package enginetest

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Differential runs the same random script on two engines and compares everything that a
// client can see: numbers, results, errors, answers to reads, the machine's state and the
// bytes of backups. The script executes commands, opens sessions, takes snapshots, restarts
// replicas and changes the leader. It also controls the clock that timestamps the commands.
// Differential runs in synctest bubbles only.
func Differential(t *testing.T, seed uint64, a, b Start) {
	t.Helper()
	first, second := traceOf(t, "first", seed, a), traceOf(t, "second", seed, b)
	if t.Failed() {
		return
	}
	for i := range max(len(first), len(second)) {
		if i >= len(first) || i >= len(second) || first[i] != second[i] {
			t.Fatalf(mark.Unsafe+"seed %d: the engines differ at step %d of %d and %d:\n%s\n%s\nbefore it:\n%s", seed, i,
				len(first), len(second), lines(first, i, i+1), lines(second, i, i+1), lines(first, i-10, i))
		}
	}
	all := strings.Join(first, "\n")
	for _, what := range scriptShows {
		if !strings.Contains(all, what) {
			t.Errorf("seed %d: the trace has no %q: too little for this test", seed, what)
		}
	}
}

func lines(trace []string, from, to int) (out string) {
	for i := max(from, 0); i < min(to, len(trace)); i++ {
		out += fmt.Sprintf("%d: %s\n", i, trace[i])
	}
	return out
}

func traceOf(t *testing.T, name string, seed uint64, s Start) (trace []string) {
	t.Run(name, func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			c := newCluster(t, s, 3, scripted)
			defer c.finish()
			trace = (&script{c: c, rng: rand.New(rand.NewPCG(seed, 42))}).run()
		})
	})
	return trace
}

// scriptShows lists what every trace must contain, whatever its seed.
var scriptShows = []string{
	"duplicate true", "duplicate false", "session_window", "session_order", "session_expired", "result_gone", "too_large", "result too large",
	"open", "close", "read", "state",
}

// scriptSteps is the number of steps in a script. Most of them add several lines to the
// trace.
const scriptSteps = 400

// A script chooses its steps at random. They depend only on the seed, never on an
// engine's behaviour. The script records the results.
type script struct {
	c        *cluster
	rng      *rand.Rand
	trace    []string
	sessions []*scriptSession
	opened   byte
}

// scriptSession is a session of the script. The group may have evicted it.
type scriptSession struct {
	id      service.SessionID
	ordered bool
	seq     uint64
	sent    []service.Command
}

// scriptLimits are small, so that a short script reaches them.
var scriptLimits = service.Limits{Sessions: 5, SessionWindow: 8, SessionResultBytes: 300, ResultBytes: 900, CommandBytes: 5000}

// scripted sets a cluster's limits and clock for a script.
func scripted(c *cluster) {
	c.limits = scriptLimits
	c.clockAt.Store(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano())
}

func (x *script) note(format string, args ...any) {
	x.trace = append(x.trace, fmt.Sprintf(format, args...))
}

func (x *script) run() []string {
	for range scriptSteps {
		switch k := x.rng.IntN(100); {
		case k < 35:
			x.propose(x.command())
		case k < 60:
			x.batch()
		case k < 68:
			x.openSession()
		case k < 71:
			x.closeSession()
		case k < 78:
			x.repeat()
		case k < 86:
			x.read()
		case k < 93:
			x.advance()
		default:
			x.disturb()
		}
		if x.c.t.Failed() {
			break
		}
	}
	x.compare()
	return x.trace
}

// data returns a random command for the key-value machine. Some are invalid or empty.
func (x *script) data() []byte {
	r := x.rng
	key := fmt.Sprintf("key%d", r.IntN(12))
	value := bytes.Repeat([]byte{byte('a' + r.IntN(26))}, r.IntN(40))
	ttl := time.Duration(r.IntN(3)) * time.Duration(r.IntN(100)) * time.Second
	switch r.IntN(14) {
	case 0, 1, 2:
		return kv.Put(key, value, ttl)
	case 3:
		return kv.Delete(key)
	case 4:
		return kv.CAS(key, uint64(r.IntN(300)), value, ttl)
	case 5:
		return kv.DeleteIf(key, uint64(r.IntN(300)))
	case 6:
		return kv.Append(key, value)
	case 7, 8:
		return kv.Add(fmt.Sprintf("n%d", r.IntN(4)), int64(r.IntN(100)))
	case 9, 10:
		return kv.Txn{
			If:   []kv.Guard{kv.Exists(key), kv.ValueIs(key, value)}[:r.IntN(3)],
			Then: [][]byte{kv.Put(key+"t", value, ttl), kv.Add("n1", 3), kv.GetQuery(key)},
			Else: [][]byte{kv.Append(key, []byte("!"))},
		}.Command()
	case 11:
		return longAnswer // not a valid command; the answer has 1000 bytes
	case 12:
		return bytes.Repeat([]byte{0xff}, r.IntN(20))
	default:
		return kv.Put("long", bytes.Repeat([]byte("x"), r.IntN(8000)), 0) // may exceed the size limit
	}
}

// command returns a random command, usually in a session. Sometimes it skips a sequence
// number or does not acknowledge earlier results.
func (x *script) command() service.Command {
	c := service.Command{Data: x.data()}
	if len(x.sessions) == 0 || x.rng.IntN(3) == 0 {
		return c
	}
	s := x.sessions[x.rng.IntN(len(x.sessions))]
	s.seq++
	if x.rng.IntN(15) == 0 {
		s.seq += uint64(x.rng.IntN(12))
	}
	c.Session = service.Session{ID: s.id, Seq: s.seq}
	if x.rng.IntN(4) > 0 {
		c.Session.AckedBelow = s.seq - min(s.seq, uint64(x.rng.IntN(4)))
	}
	s.sent = append(s.sent, c)
	return c
}

// propose executes one command and records the result.
func (x *script) propose(c service.Command) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	for {
		r, err := x.c.leader().g.Propose(ctx, c)
		if !errors.Is(err, engine.ErrNotLeader) {
			x.result(c, r, err)
			return
		}
	}
}

// result records the result of a command. ErrMaybe must not occur, because the script
// proposes only while there is a stable leader.
func (x *script) result(c service.Command, r service.Receipt, err error) {
	if errors.Is(err, engine.ErrMaybe) {
		x.c.t.Errorf("uncertain outcome although the group has a stable leader: %v", err)
	}
	x.note("session %x seq %d: %s", c.Session.ID[:1], c.Session.Seq, describe(r, err))
	if r.Token.Number != 0 && !r.Duplicate { // also if its result is too large
		x.c.acknowledge(r.Token.Number, c.Data)
	}
}

func describe(r service.Receipt, err error) string {
	if err != nil {
		e := engine.AsError(err)
		return fmt.Sprintf("%s, happened %v, index %d: %s", e.Code, e.Happened, e.Index, e.Message)
	}
	return fmt.Sprintf("number %d of %s, %q %q, duplicate %v", r.Token.Number, r.Token.History, r.Value, r.Err, r.Duplicate)
}

// batch proposes many commands in one call. Commands that are refused because leadership
// has moved are proposed again, in order.
func (x *script) batch() {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	cs := make([]service.Command, 1+x.rng.IntN(40))
	for i := range cs {
		cs[i] = x.command()
	}
	for len(cs) > 0 {
		rs, errs := make([]service.Receipt, len(cs)), make([]error, len(cs))
		var wg sync.WaitGroup
		wg.Add(len(cs))
		x.c.leader().g.ProposeAsync(ctx, cs, func(i int, r service.Receipt, err error) {
			rs[i], errs[i] = r, err
			wg.Done()
		})
		wg.Wait()
		var again []service.Command
		for i := range cs {
			if errors.Is(errs[i], engine.ErrNotLeader) {
				again = append(again, cs[i])
				continue
			}
			if len(again) > 0 {
				x.c.t.Error(mark.Unsafe + "a batch was executed out of order")
			}
			x.result(cs[i], rs[i], errs[i])
		}
		cs = again
	}
}

// control commits a control entry and records the result.
func (x *script) control(what string, f func(context.Context, *replica.Group) error) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	for {
		err := f(ctx, x.c.leader().g)
		if !errors.Is(err, engine.ErrNotLeader) {
			x.note("%s: %v", what, err)
			return
		}
	}
}

// openSession opens a new session, or reopens an old one. The script may open more
// sessions than the group keeps.
func (x *script) openSession() {
	s := &scriptSession{ordered: x.rng.IntN(2) == 0}
	if again := x.rng.IntN(4) == 0; again && len(x.sessions) > 0 {
		s.id = x.sessions[x.rng.IntN(len(x.sessions))].id
	} else {
		x.opened++
		s.id = service.SessionID{x.opened}
		x.sessions = append(x.sessions, s)
		if len(x.sessions) > 7 {
			x.sessions = x.sessions[1:]
		}
	}
	x.control(fmt.Sprintf("open %x ordered %v", s.id[:1], s.ordered), func(ctx context.Context, g *replica.Group) error {
		return g.OpenSession(ctx, s.id, service.SessionOptions{Ordered: s.ordered})
	})
}

func (x *script) closeSession() {
	if len(x.sessions) == 0 {
		return
	}
	id := x.sessions[x.rng.IntN(len(x.sessions))].id // the script continues to use it
	x.control(fmt.Sprintf("close %x", id[:1]), func(ctx context.Context, g *replica.Group) error {
		return g.CloseSessionAs(ctx, id, 0)
	})
}

// repeat sends earlier commands again, like a client that got no answer.
func (x *script) repeat() {
	if len(x.sessions) == 0 {
		return
	}
	s := x.sessions[len(x.sessions)-1-x.rng.IntN(min(3, len(x.sessions)))]
	for range 3 {
		if n := len(s.sent); n > 0 {
			x.propose(s.sent[n-1-x.rng.IntN(min(n, 6))])
		}
	}
}

func (x *script) read() {
	q := service.ReadQuery{Data: kv.GetQuery(fmt.Sprintf("key%d", x.rng.IntN(12)))}
	if x.rng.IntN(3) == 0 {
		q.Data = kv.ListQuery(kv.List{Limit: x.rng.IntN(20)})
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	for {
		a, err := x.c.leader().g.Query(ctx, q)
		if errors.Is(err, engine.ErrNotLeader) {
			continue
		}
		x.note("read: number %d of %s, %q, %v", a.Token.Number, a.Token.History, a.Value, err)
		return
	}
}

// advance moves the clock forward. When the next command is executed, all keys whose time
// to live is over must have expired, even without a tick in between.
func (x *script) advance() {
	d := time.Duration(x.rng.IntN(1000)) * time.Millisecond
	if x.rng.IntN(4) == 0 {
		d += time.Duration(x.rng.IntN(120)) * time.Second
	}
	x.c.clockAt.Add(int64(d))
	if x.rng.IntN(2) == 0 {
		x.c.sleep(2 * time.Second) // enough for a tick
	}
	x.propose(service.Command{Data: kv.GetQuery("no command")}) // this command carries the new time
}

// disturb causes events that clients must not notice.
func (x *script) disturb() {
	c := x.c
	switch x.rng.IntN(6) {
	case 0:
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		_ = c.leader().g.Transfer(ctx, "") // a failed transfer changes nothing
		cancel()
	case 1:
		l := c.leader()
		l.crash()
		c.leader()
		l.start()
	case 2:
		l := c.leader()
		l.isolate()
		c.leader(l)
		l.heal()
		c.awaitCaughtUp()
	case 3:
		f := c.follower()
		f.crash()
		x.settle()
		x.batch()
		f.start()
	case 4:
		c.awaitCaughtUp()
		c.snapshot(c.nodes[x.rng.IntN(len(c.nodes))])
	case 5:
		x.compare()
	}
	x.settle()
}

// settle waits until the same replica has led for a while. A new leader may not last:
// late messages of a stopped replica can depose it.
func (x *script) settle() {
	c := x.c
	c.until("leadership stays", func() bool {
		l := c.leader()
		term := l.g.EngineStatus().Term
		c.sleep(2 * time.Second)
		return c.leader() == l && l.g.EngineStatus().Term == term
	})
}

// compare records the state of every replica.
func (x *script) compare() {
	c := x.c
	x.propose(service.Command{Data: kv.GetQuery("no command")}) // so that all replicas have the same time
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		ctx, cancel := context.WithTimeout(context.Background(), within)
		sum, err := n.g.Checksum(ctx)
		cancel()
		if err != nil {
			c.t.Fatalf("%s: checksum: %v", n.id, err)
		}
		x.note("state: number %d of %s, %s at %d; backup %x", sum.Number, sum.History, sum.SHA256, n.g.Status().Time.UnixNano(), c.payloadSum(n))
	}
}

// payloadSum returns the hash of the group's state in a backup: the machine, its command
// number and time, sessions and stored results.
func (c *cluster) payloadSum(n *node) (sum [32]byte) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	var archive bytes.Buffer
	if _, err := n.g.BackupHere(ctx, &archive); err != nil {
		c.t.Fatalf("%s: backup: %v", n.id, err)
	}
	for r := tar.NewReader(&archive); ; {
		h, err := r.Next()
		if err != nil {
			c.t.Fatalf("%s: a backup without its payload: %v", n.id, err)
		}
		if h.Name == "payload.bin" {
			payload, err := io.ReadAll(r)
			if err != nil {
				c.t.Fatal(err)
			}
			return sha256.Sum256(payload)
		}
	}
}
