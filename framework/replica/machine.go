package replica

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/pauses"
	"github.com/diarchy/diarchy/framework/replica/internal/poison"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// machineState is the part of the applier's machine that other goroutines may use: its life, the machine itself for
// queries, and the call that is under way. It judges nothing; package life does.
type machineState struct {
	mu sync.Mutex
	// life is read without the lock. It changes only under it, so that a machine is held whenever its life is serving.
	life      atomic.Pointer[life.State]
	nextLife  chan struct{} // closed at the next change of the life; nil unless a read waits for that
	held      *heldMachine
	opened    fsm.Opened
	active    statefile.ActiveMachine // the newest machine that was allowed to answer queries
	busy      machineCall             // the zero value between calls
	callEnded chan struct{}           // closed when the current call ends; nil unless an answer waits for that

	// These need no lock. They are nil for none.
	upgrade   atomic.Pointer[pendingUpgrade]          // waits for its outcome; never modified
	restoring atomic.Pointer[statefile.PayloadReader] // the snapshot that is being restored

	unsaved unsaved
	pauses  pauses.History
}

// life returns the present state of the machine's life. It takes no lock.
func (s *shared) life() *life.State { return s.state.life.Load() }

// changeLocked is the only place where the life changes.
func (s *machineState) changeLocked(next *life.State) {
	s.life.Store(next)
	if p := next.Phase(); p == life.Running || p == life.Halted {
		s.pauses.End(service.PauseRestart)
	} else {
		s.pauses.Begin(service.PauseRestart)
	}
	if s.nextLife != nil {
		close(s.nextLife)
		s.nextLife = nil
	}
}

// on passes an event to the machine's life.
func (s *machineState) on(e life.Event) { s.onBecause(e, nil) }

// onBecause is "on" for an event that needs a cause.
func (s *machineState) onBecause(e life.Event, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onLocked(e, cause)
}

func (s *machineState) onLocked(e life.Event, cause error) {
	s.changeLocked(s.life.Load().On(e, cause, time.Now()))
}

// setQuarantined closes the gate with the given reason. An empty reason opens it again.
func (s *machineState) setQuarantined(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changeLocked(s.life.Load().WithQuarantine(why))
}

func (s *machineState) setReplay(found *service.Replay) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changeLocked(s.life.Load().WithReplay(found))
}

func (s *machineState) setHalt(h *life.Halt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changeLocked(s.life.Load().WithHalt(h))
}

// machineCall is the call into the machine that is under way.
type machineCall struct {
	health.Call
	loads bool // see life.Call
	fired int  // likewise
}

func (c machineCall) isOpen() bool { return !c.Began.IsZero() }

// measure returns what the machine's life needs to know of the call.
func (c machineCall) measure(stallAfter time.Duration) life.Call {
	if !c.isOpen() {
		return life.Call{}
	}
	lasted := time.Since(c.Began)
	return life.Call{Lasted: lasted, Slow: lasted >= stallAfter, Hangs: lasted >= poison.Patience, Loads: c.loads, Fired: c.fired}
}

// heldMachine is a machine that has not been closed yet. The goroutine that detaches it
// from machineState must close it. machineState.mu guards the fields below "superseded".
type heldMachine struct {
	fsm.Machine
	isSQL   atomic.Bool // its queries can take disk
	spoiled atomic.Bool // its state may have effects of a command that is skipped
	// superseded: another version may have changed its files (takeover.go).
	superseded atomic.Bool
	queries    int
	idle       chan struct{} // closed when queries falls to 0; nil unless a goroutine waits for that
}

// beginSkip takes the machine out of service, and voids the answers that it has not passed on yet.
func (s *machineState) beginSkip(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held != nil {
		s.held.spoiled.Store(true)
	}
	s.onLocked(life.SkipBegan, why)
}

// awaitLoaded waits while life.State.IsLoading is true.
func (s *machineState) awaitLoaded(ctx context.Context) error {
	for changed := s.whileLoading(); changed != nil; changed = s.whileLoading() {
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// whileLoading returns a channel that is closed at the next change of the life, or nil unless the machine is loading.
func (s *machineState) whileLoading() <-chan struct{} {
	return s.changeIf(func() bool { return s.life.Load().IsLoading() })
}

// changeIf returns a channel that is closed at the next change of the life, or nil unless a condition holds under the lock.
func (s *machineState) changeIf(holds func() bool) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !holds() {
		return nil
	}
	if s.nextLife == nil {
		s.nextLife = make(chan struct{})
	}
	return s.nextLife
}

// attach stores a new machine, when the last one has been detached. Queries reach it only after serve was called.
func (s *machineState) attach(m fsm.Machine) {
	s.mu.Lock()
	s.held = &heldMachine{Machine: m}
	s.mu.Unlock()
}

// serve lets queries through to the attached machine.
func (s *machineState) serve(o fsm.Opened, runs statefile.ActiveMachine) {
	s.mu.Lock()
	s.opened, s.active = o, runs
	if s.held != nil {
		s.held.isSQL.Store(o.Capabilities.SQL)
		s.onLocked(life.Served, nil)
	}
	s.mu.Unlock()
}

// detach returns the machine for the caller to close, nil if another caller was first.
func (s *machineState) detach() *heldMachine {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.held
	s.held, s.opened = nil, withoutFuncs(s.opened)
	s.onLocked(life.Withdrawn, nil)
	return h
}

// withoutFuncs returns what may be kept of a closed machine's description. Its functions would keep the
// machine's state in memory.
func withoutFuncs(o fsm.Opened) fsm.Opened {
	return fsm.Opened{Name: o.Name, Version: o.Version, Capabilities: o.Capabilities, Host: o.Host, Lost: o.Lost, Process: o.Process}
}

// quiesce waits up to queryGrace until the queries on a detached machine have ended. This
// is needed because an accepted query may not have reached the machine yet, and must not
// reach it after Close.
func (s *machineState) quiesce(h *heldMachine) {
	s.mu.Lock()
	if h.queries == 0 {
		s.mu.Unlock()
		return
	}
	idle := make(chan struct{})
	h.idle = idle
	s.mu.Unlock()
	t := time.NewTimer(queryGrace)
	defer t.Stop()
	select {
	case <-idle:
	case <-t.C: // the query hangs, so it has certainly reached the machine
	}
}

const queryGrace = time.Second

// begin is called before a call into the machine. For the position, see health.Call.
func (s *machineState) begin(now time.Time, through engine.Position) {
	s.mu.Lock()
	s.busy = machineCall{Call: health.Call{Began: now, Through: through}}
	s.mu.Unlock()
}

// beginLoad is begin for the restore at a position.
func (s *machineState) beginLoad(at engine.Position) {
	s.mu.Lock()
	s.busy = machineCall{Call: health.Call{Began: time.Now(), Through: at}, loads: true}
	s.mu.Unlock()
}

// addFired gets what the machine tells fsm.TimersFired.
func (s *machineState) addFired(n int) {
	s.mu.Lock()
	s.busy.fired += n
	s.mu.Unlock()
}

// soundCall returns the current call, if there is one and nothing else is wrong with the machine.
func (s *machineState) soundCall() (_ health.Call, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.busy.Call, s.busy.isOpen() && s.life.Load().IsSound()
}

func (s *machineState) end() {
	s.mu.Lock()
	s.busy = machineCall{}
	if s.callEnded != nil {
		close(s.callEnded)
		s.callEnded = nil
	}
	s.mu.Unlock()
}

// endOfCall returns a channel that is closed when the current call into the machine ends, or nil without one.
func (s *machineState) endOfCall() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy.isOpen() && s.callEnded == nil {
		s.callEnded = make(chan struct{})
	}
	return s.callEnded
}

// look returns the machine's life and its present call, as they are at one moment.
func (s *machineState) look(stallAfter time.Duration) (*life.State, life.Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.life.Load(), s.busy.measure(stallAfter)
}

// These three put the present call into the questions of life.State. It is slow if it has lasted for stallAfter.

func (s *machineState) healthy(stallAfter time.Duration) bool {
	l, call := s.look(stallAfter)
	return l.IsHealthy(call)
}

func (s *machineState) mayLead(stallAfter time.Duration) bool {
	l, call := s.look(stallAfter)
	return l.MayLead(call)
}

func (s *machineState) failing(stallAfter time.Duration) bool {
	l, call := s.look(stallAfter)
	return l.IsFailing(call)
}

// busyFor is how long the current call into the machine has lasted, 0 without one.
func (s *machineState) busyFor() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.busy.isOpen() {
		return 0
	}
	return time.Since(s.busy.Began)
}

// acquire returns the machine to query, or an error that says why there is none. The
// caller must release the machine.
func (s *machineState) acquire() (*heldMachine, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.life.Load().Refusal(life.Query); err != nil {
		return nil, err
	}
	s.held.queries++
	return s.held, nil
}

func (s *machineState) release(h *heldMachine) {
	s.mu.Lock()
	h.queries--
	if h.queries == 0 && h.idle != nil {
		close(h.idle)
		h.idle = nil
	}
	s.mu.Unlock()
}

// slowQuerier is implemented by machines in another process.
type slowQuerier interface {
	// SlowQuery names a query that has kept the machine from its other calls for so long, or returns "".
	SlowQuery(lasted time.Duration) string
}

func (s *machineState) status(stallAfter time.Duration) service.MachineStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.life.Load()
	call := s.busy.measure(stallAfter)
	m := l.Status(call)
	if m.State == life.ShownSlow && s.held != nil {
		if q, ok := s.held.Machine.(slowQuerier); ok {
			if name := q.SlowQuery(call.Lasted); name != "" {
				m.Err = fmt.Sprintf("the query %s has held up its commands for %s", name, call.Lasted.Round(time.Millisecond))
			}
		}
	}
	m.Name, m.Version, m.Machine, m.UpgradedAt = s.opened.Name, s.opened.Version, s.active.Name, s.active.Since
	m.TypedCalls = s.opened.Capabilities.TypedCalls
	m.Upgrade, m.SnapshotFailure = s.upgrade.Load().status(), s.unsaved.last.Load().status()
	if p := s.opened.Process; p != nil && l.IsServing() {
		m.PID, m.SHA256, m.Started, m.Interpreter = p.PID, p.SHA256, p.Started, p.Interpreter
		m.LibraryBug = libraryBug(&s.opened)
	}
	if s.opened.Name != "" || s.opened.Process != nil {
		m.Build = new(buildOf(&s.opened))
	}
	if p := s.restoring.Load(); p != nil {
		m.Err = fmt.Sprintf("restoring its snapshot: %.1f MB read", float64(p.BytesRead.Load())/1e6)
	}
	return m
}

// replace attaches a new machine that is ready for queries. It returns the old machine,
// which the caller must close, or nil if another goroutine has detached it. After replace,
// the caller must call serve, which records the new machine's name.
func (s *machineState) replace(m fsm.Machine, o fsm.Opened) *heldMachine {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.held
	s.held, s.opened = &heldMachine{Machine: m}, o
	s.held.isSQL.Store(o.Capabilities.SQL)
	s.onLocked(life.Served, nil)
	return old
}

// openedAs returns the newest machine's own description, and its statefile.ActiveMachine.Name.
func (s *machineState) openedAs() (fsm.Opened, string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.opened, s.active.Name
}
