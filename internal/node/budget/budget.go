package budget

import (
	"context"
	"errors"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Work is measured at an interval, and also by the bytes that it loads, so that a fast load cannot outrun the measurements.
const (
	checkEvery      = 20 * time.Millisecond
	checkEveryBytes = 4 << 20
)

// A Gauge measures a resource now. Several goroutines may call it. nil means that the size is unknown.
type Gauge func() service.Room

// A Budget belongs to one node. It is safe for concurrent use.
type Budget struct {
	node         string
	memory, disk pool
	running      [Purposes]atomic.Bool // for the exclusive ones
	borrowers    atomic.Int32          // grants that may have memory from the reserve
	replacing    atomic.Int64          // the bytes of BeginReplacement
}

// A pool is one resource of a node.
type pool struct {
	resource service.Resource
	gauge    Gauge
	claimed  atomic.Int64 // by states that are not loaded yet, and that the gauge therefore cannot show
}

func (p *pool) measure() (now service.Room) {
	if p.gauge != nil {
		now = p.gauge()
	}
	now.Resource = p.resource
	return now
}

// New returns the budget of the node with the given name.
func New(node string, memory, disk Gauge) *Budget {
	return &Budget{node: node, memory: pool{resource: service.Memory, gauge: memory}, disk: pool{resource: service.Disk, gauge: disk}}
}

// returnedWithin is how long the state machines of ended work may take to exit.
const returnedWithin = 3 * time.Second

// Discount returns a measurement of the memory without the part of the reserve that running work may borrow. That work
// ends before it takes more. If it made the node short, groups would reject writes, and its own leader would step down.
func (b *Budget) Discount(memory service.Room) service.Room {
	if b.borrowers.Load() > 0 {
		memory.Reserve, memory.ForSnapshots = (memory.Reserve-memory.ForSnapshots)/2, 0
	}
	return memory
}

// Run calls a function under a Grant, and returns its error as Grant.Blame does.
func (b *Budget) Run(ctx context.Context, p Purpose, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g := b.Begin(ctx, p)
	defer g.Release()
	if err := context.Cause(g.ctx); err != nil {
		return err
	}
	return g.Blame(work(g.ctx))
}

// CheckDisk returns a Shortage unless work that began now could claim so many bytes of the disk.
func (b *Budget) CheckDisk(p Purpose, bytes int64) error {
	now, need := b.disk.measure(), b.disk.claimed.Load()+bytes
	if policies[p].disk.allows(now, now, need) {
		return nil
	}
	return newShortage(b.node, policies[p].what, now, now, need)
}

// Disk measures the disk. Its Size is 0 if that is unknown.
func (b *Budget) Disk() service.Room { return b.disk.measure() }

// A Grant is the share of one piece of work, which may run several state machines. It is safe for concurrent use.
type Grant struct {
	node         string
	policy       *policy
	memory, disk allowance
	ctx          context.Context
	end          context.CancelCauseFunc
	watched      context.Context // ends with ctx, or at Release
	release      func()
}

type allowance struct {
	*pool
	share share
	began service.Room
}

func (a *allowance) measure() service.Room { return a.share.view(a.pool.measure()) }

// Begin watches the node's resources until Release. If the work is refused, the grant's context has ended already, and
// its cause is a Shortage or ErrBusy. The caller must end ctx when the work is over.
func (b *Budget) Begin(ctx context.Context, p Purpose) *Grant { return b.begin(ctx, p, service.Room{}) }

// BeginReload is Begin for the purpose Reload. It gets the disk as it was before the old files were deleted.
func (b *Budget) BeginReload(ctx context.Context, before service.Room) *Grant {
	return b.begin(ctx, Reload, before)
}

func (b *Budget) begin(ctx context.Context, p Purpose, diskBefore service.Room) *Grant {
	rule := &policies[p]
	g := &Grant{node: b.node, policy: rule}
	g.memory, g.disk = allowance{pool: &b.memory, share: rule.memory}, allowance{pool: &b.disk, share: rule.disk}
	g.ctx, g.end = context.WithCancelCause(ctx)
	watched, unwatch := context.WithCancel(g.ctx)
	g.watched, g.release = watched, unwatch
	if rule.exclusive {
		if b.running[p].Swap(true) {
			g.end(engine.ErrBusy.Because("%s is running already: wait for that, or ask another node", rule.what))
			return g
		}
		g.release = sync.OnceFunc(func() {
			unwatch()
			b.running[p].Store(false)
		})
	}
	if rule.memory == unlimited && rule.disk == unlimited || b.memory.gauge == nil && b.disk.gauge == nil {
		unwatch()
		return g
	}
	g.memory.began, g.disk.began = g.memory.measure(), g.disk.measure()
	if diskBefore.Size != 0 {
		g.disk.began.Free = min(g.disk.began.Free, diskBefore.Free)
	}
	g.checkBoth()
	if rule.memory != half && rule.memory != unlimited {
		b.borrowers.Add(1)
		context.AfterFunc(watched, func() { time.AfterFunc(returnedWithin, func() { b.borrowers.Add(-1) }) })
	}
	go func() {
		for notify.Sleep(watched, checkEvery) {
			g.checkBoth()
		}
	}()
	return g
}

// Context returns the context of the work. It ends with a Shortage as its cause once the share is gone.
func (g *Grant) Context() context.Context { return g.ctx }

// Release lifts the limits, because the work is over or the log has decided it. The context goes on. It may be repeated.
func (g *Grant) Release() { g.release() }

// AbortOnShortage kills a plugin as soon as the share is gone, until stop is called. The end of the context is not enough: a
// plugin goes on writing until its batch or its migration is over.
func (g *Grant) AbortOnShortage(machine any) (stop func() bool) {
	return context.AfterFunc(g.ctx, func() {
		if m, ok := machine.(interface{ Abort(cause error) }); ok && IsShortage(context.Cause(g.ctx)) {
			m.Abort(context.Cause(g.ctx))
		}
	})
}

// Blame returns the Shortage behind an error of the work, or else that error. Call it before the work frees what it has
// taken: a write may have failed on a full disk between two measurements.
func (g *Grant) Blame(err error) error {
	if err == nil {
		return nil
	}
	g.checkBoth()
	if short, ok := errors.AsType[*Shortage](context.Cause(g.ctx)); ok {
		return short
	}
	return err
}

func (g *Grant) checkBoth() {
	g.check(&g.memory, 0)
	g.check(&g.disk, 0)
}

// check ends the work unless it may take so many more bytes.
func (g *Grant) check(a *allowance, need int64) {
	if g.watched.Err() != nil || a.share == unlimited {
		return
	}
	now := a.measure()
	if a.resource == service.Memory && need > 0 && !a.share.allows(a.began, now, need) {
		CollectGarbage()
		now = a.measure()
	}
	if !a.share.allows(a.began, now, need) && g.watched.Err() == nil {
		g.end(newShortage(g.node, g.policy.what, a.began, now, need))
	}
}

// CollectGarbage frees the memory of closed state machines within the process. Until then, they count as live.
func CollectGarbage() { debug.FreeOSMemory() }

// A State describes what a state machine is about to load.
type State struct {
	Bytes    int64 // 0 if unknown
	OnDisk   bool
	InPlugin bool
}

// A Claim keeps other work from counting on the space of a state that is being loaded. It is safe for concurrent use.
type Claim struct {
	grant *Grant
	pool  *pool

	mu        sync.Mutex
	left      int64 // its part of pool.claimed
	unchecked int64 // bytes loaded since the last measurement
}

// Claim ends the work if the state does not fit beside those that are being loaded. The caller must release the result.
func (g *Grant) Claim(s State) *Claim {
	a := &g.memory
	if s.OnDisk {
		a = &g.disk
	} else if s.InPlugin && !g.policy.countsPlugins {
		s.Bytes = 0
	}
	if s.Bytes > 0 {
		g.check(a, a.claimed.Add(s.Bytes))
	}
	return &Claim{grant: g, pool: a.pool, left: max(s.Bytes, 0)}
}

// Write counts bytes that the state machine has read. It fails once the work has ended.
func (c *Claim) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.giveBack(min(int64(len(b)), c.left))
	c.unchecked += int64(len(b))
	isDue := c.unchecked >= checkEveryBytes
	c.unchecked %= checkEveryBytes
	c.mu.Unlock()
	if isDue {
		c.grant.checkBoth()
	}
	if err := context.Cause(c.grant.ctx); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Release says that the load is over. It may be repeated.
func (c *Claim) Release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.giveBack(c.left)
}

func (c *Claim) giveBack(bytes int64) {
	c.left -= bytes
	c.pool.claimed.Add(-bytes)
}
