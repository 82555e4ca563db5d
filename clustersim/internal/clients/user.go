package clients

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
)

// The clients' keys. Others may write keys that do not begin with "c/".
const (
	watchedPrefix = "c/k"
	watchedKey    = "c/k0"
	counterKey    = "c/n"
)

var registers = []string{watchedKey, "c/k1", "c/k2"}

func bulkKey(i int) string { return fmt.Sprintf("c/bulk%d", i) }

// orderedMax is the most commands that a user sends at once in an ordered session. They fit into
// every client's window.
const orderedMax = 8

// user writes and reads in one group.
type user struct {
	*Clients
	host    string
	group   *client.Group
	r       *rand.Rand // only for the user's own goroutine
	ordered *client.Session

	mu        sync.Mutex
	token     client.Token      // of the last write
	revisions map[string]uint64 // as last seen
}

type proposer func(context.Context, []byte) (client.Result, error)

// pause waits for the user's next turn, and reports whether there is one.
func (u *user) pause() bool {
	if !world.Sleep(u.busy, plan.Between(u.r, 0, 2*u.mix.pause)) {
		return false
	}
	now := time.Now()
	return !now.After(u.mix.quietFrom) || world.Sleep(u.busy, u.mix.quietUntil.Sub(now))
}

func (u *user) run() {
	for u.pause() {
		n := 1
		if u.r.IntN(u.mix.burstIn) == 0 {
			n = plan.Between(u.r, 2, 20)
		}
		if u.r.IntN(15) == 0 {
			u.writeInOrder()
			continue
		}
		var burst sync.WaitGroup
		for range n {
			burst.Go(u.draw())
		}
		burst.Wait()
	}
}

// draw returns an operation.
func (u *user) draw() func() {
	ctx, cancel := u.deadline()
	if u.r.IntN(10) < u.mix.reads {
		key := plan.OneOf(u.r, counterKey, plan.OneOf(u.r, registers...))
		o := client.ReadOptions{Consistency: plan.OneOf(u.r, client.Linearizable, client.Linearizable, client.FromLeader, client.Stale, client.Stale)}
		if o.Consistency != client.Linearizable && u.r.IntN(4) != 0 {
			u.mu.Lock()
			o.After = u.token
			u.mu.Unlock()
		}
		if o.Consistency == client.Stale && u.r.IntN(4) == 0 {
			at := plan.OneOf(u.r, u.w.Computers...)
			return func() { defer cancel(); u.visit(ctx, at, key, o) }
		}
		return func() { defer cancel(); _ = u.read(ctx, u.group, key, o) }
	}
	w, propose := u.drawWrite(), plan.OneOf[proposer](u.r, u.group.Propose, u.group.Propose, u.group.ProposeWithoutSession)
	return func() { defer cancel(); _, _ = u.write(ctx, w, propose) }
}

// deadline returns a context that ends while a request is under way, or after an election, or never.
func (u *user) deadline() (context.Context, context.CancelFunc) {
	switch n := u.r.IntN(20); {
	case n == 0:
		return context.WithCancel(u.life)
	case n < 4:
		return context.WithTimeout(u.life, plan.Spread(u.r, 200*time.Microsecond, 100*time.Millisecond))
	}
	return context.WithTimeout(u.life, plan.Spread(u.r, 300*time.Millisecond, 6*time.Second))
}

// drawWrite returns a write whose command is like no other.
func (u *user) drawWrite() *write {
	key, padding := plan.OneOf(u.r, registers...), 0
	if u.r.IntN(50) == 0 {
		padding = plan.Spread(u.r, 500, 20<<10)
	}
	w := u.put(key, padding)
	switch u.r.IntN(3) {
	case 0:
		w.op, w.key, w.value = kv.OpAdd, counterKey, nil
	case 1:
		u.mu.Lock()
		w.op, w.revision = kv.OpCAS, u.revisions[key]
		u.mu.Unlock()
	}
	return w
}

// put returns a write of a new value. The padding is random, because snapshots are compressed.
func (u *user) put(key string, padding int) *write {
	w := &write{op: kv.OpPut, key: key, serial: u.judge.serials.Add(1)}
	w.value = fmt.Appendf(make([]byte, 0, padding+8), "v%d.", w.serial)
	for range padding {
		w.value = append(w.value, byte(']'+u.r.IntN(32)))
	}
	return w
}

// writeBulk makes the state so large that a snapshot takes time on a slow link.
func (u *user) writeBulk() {
	for i := 0; i < u.mix.bulk && u.busy.Err() == nil; i++ {
		ctx, cancel := context.WithTimeout(u.life, 3*time.Second)
		_, _ = u.write(ctx, u.put(bulkKey(i), 48<<10), u.group.Propose)
		cancel()
	}
}

// writeInOrder sends several commands in an ordered session, without waiting for their answers.
func (u *user) writeInOrder() {
	n := plan.Between(u.r, 2, orderedMax)
	if u.ordered == nil {
		u.ordered, _ = u.group.OpenSession(client.SessionOptions{Ordered: true})
		n = 1 // the first command opens the session
	}
	var sending sync.WaitGroup
	var before *write
	errs := make([]error, n)
	for i := range n {
		w := u.drawWrite()
		w.after, before = before, w
		ctx, cancel := u.deadline()
		sending.Go(func() { defer cancel(); _, errs[i] = u.write(ctx, w, u.ordered.Propose) })
		time.Sleep(time.Microsecond) // time passes only when that call has gone as far as it can
	}
	if sending.Wait(); errors.Join(errs...) != nil {
		ctx, cancel := context.WithTimeout(u.life, 100*time.Millisecond)
		defer cancel()
		_ = u.ordered.Close(ctx)
		u.ordered = nil
	}
}

// write returns no error for a command that the machine has refused.
func (u *user) write(ctx context.Context, w *write, propose proposer) (client.Token, error) {
	c := u.judge.beginWrite(ctx, u, w)
	res, err := propose(ctx, w.command())
	if errors.Is(err, client.ErrOverQuota) {
		u.w.Count(countError + pb.CodeOverQuota)
	}
	if errors.Is(err, client.ErrRefused) {
		err = nil
	}
	outcome := u.judge.written(c, w, res, err)
	if err == nil {
		u.mu.Lock()
		u.token, u.revisions[w.key] = res.Token, outcome.Revision
		u.mu.Unlock()
	}
	return res.Token, err
}

// visit reads through a new client that knows one node. The usual client avoids nodes that have
// failed, and those are the ones that lag.
func (u *user) visit(ctx context.Context, at *world.Computer, key string, o client.ReadOptions) {
	if at.Process() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 6*time.Second)
	defer cancel()
	c := u.w.NewClient(u.host, client.Config{}, at)
	defer c.Close()
	_ = u.read(ctx, c.Group(u.group.Name()), key, o)
}

func (u *user) read(ctx context.Context, g *client.Group, key string, o client.ReadOptions) error {
	c := u.judge.begin(ctx, u, fmt.Sprintf("get %s (%s, after %s)", key, o.Consistency, text(o.After)))
	a, err := g.Query(ctx, kv.GetQuery(key), o)
	var item kv.Item
	if err == nil {
		item, _, err = kv.DecodeItem(a.Value)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if err != nil {
		u.judge.failed(c, o.After, err)
		if errors.Is(err, client.ErrOtherHistory) {
			u.token = client.Token{}
		}
		return err
	}
	u.judge.read(c, key, o, item, a)
	u.revisions[key] = item.Revision
	return nil
}

// readAll writes once more, and reads every key. It tries until ctx ends, or the group is gone.
func (u *user) readAll(ctx context.Context) (client.Token, error) {
	keys := append([]string{counterKey}, registers...)
	for i := range u.mix.bulk {
		keys = append(keys, bulkKey(i))
	}
	for {
		last, err := u.write(ctx, u.put(watchedKey, 0), u.group.Propose)
		for i := 0; i < len(keys) && err == nil; i++ {
			err = u.read(ctx, u.group, keys[i], client.ReadOptions{})
		}
		if errors.Is(err, client.ErrNoSuchGroup) {
			return client.Token{}, err
		}
		if err == nil || !world.Sleep(ctx, time.Second) {
			return last, err
		}
	}
}
