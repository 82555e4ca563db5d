package plugins

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/plugins/internal/wire"
)

const (
	// batchDeadline and loadDeadline are the defaults for a Spec.
	batchDeadline = 30 * time.Second
	loadDeadline  = 10 * time.Minute

	// checks is the number of times that the method "watch" checks a call during
	// BatchDeadline. The time that a call has taken is the number of its checks times their
	// interval. It is not read from a clock, because the host process itself may have been
	// paused, and then the plugin must not appear hung.
	checks = 10

	// quitGrace is how long a hung process may take to print its stacks.
	quitGrace = time.Second
)

// A call is a request that the machine has to answer.
type call struct {
	name  string
	loads bool // the machine may read or write much data before it answers
}

var (
	opening   = &call{"open", true}
	restoring = &call{"restore", true}
	applying  = &call{"a batch", false}
	capturing = &call{"snapshot", true}
	preparing = &call{"the first part of a snapshot", true}
	sending   = &call{"the next part of a snapshot", false}
	checking  = &call{"the invariant", true}
	digesting = &call{"digest", false}
)

// An exchange tracks whether the machine is working on a call. The counter "turn" is odd during
// a call and even between calls. This is cheap, because a call needs no lock.
type exchange struct {
	turn  atomic.Uint64
	call  atomic.Pointer[call]
	began atomic.Int64 // of the call, since the epoch. It decides only who is blamed
}

var epoch = time.Now()

func (x *exchange) await(c *call) {
	x.began.Store(int64(time.Since(epoch)))
	x.call.Store(c)
	x.turn.Add(1)
}

func (x *exchange) answered() { x.turn.Add(1) }

// progressed lets the deadline of the present call begin anew.
func (x *exchange) progressed() { x.turn.Add(2) }

// watchState is what the method "watch" knows about one exchange.
type watchState struct {
	turn   uint64
	checks int
	told   bool
}

// watch kills a process that does not answer in time. It also logs if the process ends
// unexpectedly.
func (p *process) watch() {
	every := p.spec.BatchDeadline / checks
	tick := time.NewTicker(every)
	defer tick.Stop()
	var calls, snapshots, pages watchState
	for {
		select {
		case <-tick.C:
			p.check(&p.calls, &calls, every)
			p.check(&p.snapshots, &snapshots, every)
			p.check(&p.pages, &pages, every)
		case <-p.child.done:
			if !p.stopping.Load() {
				p.log.Error("plugin process ended", "pid", p.child.ID(), "reason", p.exit())
			}
			return
		}
	}
}

func (p *process) check(x *exchange, s *watchState, every time.Duration) {
	turn := x.turn.Load()
	if turn%2 == 0 || turn != s.turn {
		*s = watchState{turn: turn}
		return
	}
	s.checks++
	c, deadline := x.call.Load(), p.spec.BatchDeadline
	if c.loads {
		deadline = p.spec.LoadDeadline
	}
	switch waited := time.Duration(s.checks) * every; {
	case waited >= deadline:
		p.giveUp(x, deadline)
	case waited >= deadline/3 && !s.told:
		s.told = true
		p.log.Warn("plugin is slow", "pid", p.child.ID(), "unanswered", p.unanswered(x), "for", waited, "deadline", deadline)
	}
}

// unanswered names what a call has waited for.
func (p *process) unanswered(x *exchange) string {
	c := x.call.Load()
	if name := p.slowQuery(time.Since(epoch) - time.Duration(x.began.Load())); name != "" {
		return fmt.Sprintf("the query %s (%s waits for it)", name, c.name)
	}
	return c.name
}

// slowQuery names a query that has lasted so long, if other calls wait for it. Only Go's machines on SQLite
// run them beside a query in the same process.
func (p *process) slowQuery(lasted time.Duration) string {
	if o := p.opened.Load(); o == nil || o.Capabilities.SQL && strings.HasPrefix(p.machine.Interpreter(), "go") {
		return ""
	}
	if name, since := p.machine.SlowQuery(); !since.IsZero() && time.Since(since) >= lasted {
		return name
	}
	return ""
}

// giveUp kills a hung process. A Go program first prints its stacks.
func (p *process) giveUp(x *exchange, deadline time.Duration) {
	stopped := ""
	if isStopped(p.child.ID()) {
		stopped = "; its process is stopped, for example by SIGSTOP"
	}
	err := fmt.Errorf("%w: no answer to %s within its deadline of %s%s", fsm.ErrHung, p.unanswered(x), deadline, stopped)
	p.hang.Store(&err)
	p.stopping.Store(true)
	p.log.Error("plugin killed", "pid", p.child.ID(), "because", err)
	if stopped == "" {
		p.child.quit(quitGrace)
	}
	p.child.end()
}

// instance is the machine that the host returns. All its calls are watched except Close, and
// except Query and Select, whose callers set a deadline.
type instance struct {
	*wire.Client
	process     *process
	filesSHA256 string
	readers     *readers        // set by Open; nil if this process answers the queries
	memory      *memlimit.Child // set by Open; nil if its snapshots need no room
}

// Open implements fsm.Machine.
func (m *instance) Open(ctx context.Context) (fsm.Opened, error) {
	p := m.process
	p.calls.await(opening)
	defer p.calls.answered()
	if err := p.admitDir(fsm.Dir(ctx)); err != nil {
		return fsm.Opened{}, &Error{Plugin: p.spec.ID(), Err: err}
	}
	m.OnProgress(p.calls.progressed)
	o, err := m.Client.Open(ctx)
	if err == nil {
		pid, _ := strconv.Atoi(p.child.ID())
		o.Lost, o.Process = p.child.done, &fsm.Process{PID: pid, SHA256: p.sha256, Started: p.started, FilesSHA256: m.filesSHA256, Interpreter: m.Interpreter()}
		o.Process.Limits = p.spec.describeLimits()
		if check := o.Invariant; check != nil {
			o.Invariant = func(ctx context.Context, last fsm.Step) error {
				p.calls.await(checking)
				defer p.calls.answered()
				return check(ctx, last)
			}
		}
		if dir := fsm.Dir(ctx); dir != "" && m.HasReaders() {
			m.readers = newReaders(p, dir)
			o.Select = m.gated(o.Select)
		}
		if o.SnapshotCopies > 0 {
			m.memory = memlimit.AddChild(pid, o.SnapshotCopies, m.CollectGarbage)
			go func() {
				<-p.child.done
				m.memory.Remove()
			}()
		}
		o.TakeOver = m.watchedTakeOver(o.TakeOver)
		p.opened.Store(&o)
	}
	return o, err
}

// Apply implements fsm.Machine.
func (m *instance) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	m.process.calls.await(applying)
	defer m.process.calls.answered()
	defer m.memory.Changed()
	return m.Client.Apply(ctx, b, results)
}

// ApplyInPortions implements portion.Streamer.
func (m *instance) ApplyInPortions(ctx context.Context, b fsm.Batch, results []fsm.Result, deliver portion.Deliver, early portion.Early) error {
	m.process.calls.await(applying)
	defer m.process.calls.answered()
	defer m.memory.Changed()
	return m.Client.ApplyInPortions(ctx, b, results, deliver, early)
}

// Digest implements fsm.Machine.
func (m *instance) Digest(ctx context.Context) ([]byte, error) {
	m.process.calls.await(digesting)
	defer m.process.calls.answered()
	return m.Client.Digest(ctx)
}

// Restore implements fsm.Machine.
func (m *instance) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	m.process.calls.await(restoring)
	defer m.process.calls.answered()
	defer m.readers.pause()() // they have the old file open
	defer m.memory.Copying()()
	return m.Client.Restore(ctx, info, source{r, &m.process.calls})
}

// source is the reader for Restore. Time spent in Read does not count against the
// machine.
type source struct {
	io.Reader
	x *exchange
}

func (s source) Read(b []byte) (int, error) {
	s.x.answered()
	defer s.x.await(restoring)
	return s.Reader.Read(b)
}

// Snapshot implements fsm.Machine.
func (m *instance) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.process.calls.await(capturing)
	defer m.process.calls.answered()
	defer m.memory.Copying()()
	s, err := m.Client.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	w := &watched{Snapshot: s, x: &m.process.snapshots, released: m.memory.Captured()}
	if fsm.WantsPages(ctx) {
		w.x = &m.process.pages
	}
	if released := w.released; fsm.WantsFingerprint(ctx) {
		w.released = func(int64) { released(0) } // its size says nothing about the memory that a snapshot needs
	}
	return w, nil
}

// watched is a snapshot whose WriteTo is watched separately, because other calls can run at
// the same time.
type watched struct {
	fsm.Snapshot
	x        *exchange
	released func(bytes int64)
}

func (s *watched) Release() {
	s.Snapshot.Release()
	s.released(0)
}

func (s *watched) WriteTo(w io.Writer) (int64, error) {
	s.x.await(preparing)
	defer s.x.answered()
	n, err := s.Snapshot.WriteTo(sink{w, s.x})
	if err == nil {
		s.released(n)
	}
	return n, err
}

// sink is the writer for WriteTo. Time spent in Write does not count against the
// machine.
type sink struct {
	io.Writer
	x *exchange
}

func (s sink) Write(b []byte) (int, error) {
	s.x.answered()
	defer s.x.await(sending)
	return s.Writer.Write(b)
}

// Close implements fsm.Machine. It closes the machine and ends its process.
func (m *instance) Close() error {
	m.readers.close()
	err := m.Client.Close()
	m.process.stop(err == nil)
	return err
}
