package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/replica/internal/poison"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// phase is the state of a replica's machine.
type phase uint8

const (
	phaseStarting phase = iota
	phaseReplaying
	phaseRunning
	phaseDown
	Halted // the machine runs, but may not execute the next command
	phaseStopped
)

func (p phase) String() string {
	return [...]string{"starting", "replaying", "running", "down", "halted", "stopped"}[p]
}

// machineState is the part of the applier's machine that other goroutines may use.
type machineState struct {
	mu          sync.Mutex
	now         phase
	since       time.Time
	nextPhase   chan struct{} // closed at the next change of the phase; nil unless a read waits for that
	err         error
	opened      fsm.Opened
	active      statefile.ActiveMachine // the newest machine that was allowed to answer queries
	restarts    int
	lost        error // why the previous machine was lost
	lostAt      time.Time
	down        bool          // the machine was lost, and no machine has run since
	aside       bool          // the replica has stood aside, and no machine has run or failed since
	skipping    bool          // a machine that worked has thrown, and the next has not passed the command yet (skip.go)
	callEnded   chan struct{} // closed when the current call ends; nil unless an answer waits for that
	unproven    bool          // see condition
	rebuilds    uint64        // the calls of setUnproven
	busy        machineCall   // the zero value between calls
	held        *heldMachine
	quarantined string          // why the replica is quarantined, "" while it is not
	replay      *service.Replay // see condition; never modified

	// These need no lock. They are nil for none.
	upgrade   atomic.Pointer[pendingUpgrade]          // waits for its outcome; never modified
	restoring atomic.Pointer[statefile.PayloadReader] // the snapshot that is being restored

	unsaved unsaved
}

// machineCall is the call into the machine that is under way.
type machineCall struct {
	health.Call
	loads bool // it loads a backup. That takes its time, and says nothing against the machine
}

func (c machineCall) isOpen() bool { return !c.Began.IsZero() }

// A machine's status can also show these two states, which are not phases.
const (
	machineSlow        = "slow"
	machineQuarantined = "quarantined"
)

// setUnproven closes the gate until a machine has caught up.
func (s *machineState) setUnproven() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unproven = true
	s.rebuilds++
}

// setQuarantined closes the gate with the given reason. An empty reason opens it again.
func (s *machineState) setQuarantined(why string) {
	s.mu.Lock()
	s.quarantined = why
	s.mu.Unlock()
}

// setReplay reports whether the finding is another than before.
func (s *machineState) setReplay(found *service.Replay) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed, s.replay = s.replay != found, found
	return changed
}

// heldMachine is a machine that has not been closed yet. The goroutine that detaches it
// from machineState must close it. machineState.mu guards the fields below "spoiled".
type heldMachine struct {
	fsm.Machine
	spoiled atomic.Bool // its state may have effects of a command that is skipped
	serving bool        // the machine answers queries
	queries int
	idle    chan struct{} // closed when queries falls to 0; nil unless a goroutine waits for that
}

func (s *machineState) set(p phase, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(p, err)
}

func (s *machineState) setLocked(p phase, err error) {
	if s.now == phaseStopped {
		return
	}
	now := time.Now()
	s.aside = errors.Is(err, errAside) || s.aside && (p == phaseStarting || p == phaseReplaying)
	if p == phaseDown && s.now != phaseDown && !s.aside {
		s.restarts++
		s.lost, s.lostAt = err, now
	}
	s.down = p == phaseDown || s.down && p != phaseRunning
	s.unproven = s.unproven && p != phaseRunning
	s.skipping = s.skipping && p <= phaseRunning
	s.now, s.since, s.err = p, now, err
	if s.nextPhase != nil {
		close(s.nextPhase)
		s.nextPhase = nil
	}
}

// beginSkip takes the machine out of service. It does not count as down, so requests wait for the next one.
func (s *machineState) beginSkip(why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held != nil {
		s.held.spoiled.Store(true)
	}
	s.restarts++
	s.lost, s.lostAt, s.skipping = why, time.Now(), !s.down
	s.setLocked(phaseStarting, nil)
}

func (s *machineState) endSkip() {
	s.mu.Lock()
	s.skipping = false
	s.mu.Unlock()
}

// mayLead is like healthy, but also true during a skip in which the machine does not hang. The other replicas
// skip too, so none of them would do better.
func (s *machineState) mayLead(stallAfter time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	skips := s.skipping && (!s.busy.isOpen() || time.Since(s.busy.Began) < poison.Patience)
	return s.quarantined == "" && !s.replay.Rewrites() && (skips || s.now == phaseRunning && !s.isSlow(stallAfter))
}

// loading returns nil unless the machine starts or replays, and will answer afterwards. Then it
// returns a channel that is closed at the next change of the phase. A machine that follows a lost one
// does not count, because it may be lost again.
func (s *machineState) loading() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down || s.now != phaseStarting && s.now != phaseReplaying {
		return nil
	}
	if s.nextPhase == nil {
		s.nextPhase = make(chan struct{})
	}
	return s.nextPhase
}

// awaitLoaded waits until the method "loading" returns nil.
func (s *machineState) awaitLoaded(ctx context.Context) error {
	for changed := s.loading(); changed != nil; changed = s.loading() {
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// attach stores a new machine. Queries reach it only after serve was called.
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
		s.held.serving = true
	}
	s.mu.Unlock()
}

// detach returns the machine for the caller to close, nil if another caller was first.
func (s *machineState) detach() *heldMachine {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.held
	s.held, s.opened = nil, withoutFuncs(s.opened)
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

func (s *machineState) phase() phase {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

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

// soundCall returns the current call, if there is one and nothing else is wrong with the machine.
func (s *machineState) soundCall() (_ health.Call, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.busy.Call, s.busy.isOpen() && s.now == phaseRunning && s.quarantined == "" && !s.replay.Rewrites()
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

// isSlow reports whether the running machine has been in one call for too long. The caller holds mu.
func (s *machineState) isSlow(stallAfter time.Duration) bool {
	return s.now == phaseRunning && s.busy.isOpen() && time.Since(s.busy.Began) >= stallAfter
}

// failing reports whether the machine cannot answer the commands it was given. A machine
// that is restoring a state is not failing: it will answer afterwards.
func (s *machineState) failing(stallAfter time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.down || s.isSlow(stallAfter) && !s.busy.loads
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
	if err := s.conditionLocked().refusal(forQuery); err != nil {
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

// condition returns what the gate needs to know, and how often setUnproven was called.
func (s *machineState) condition() (_ condition, rebuilds uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conditionLocked(), s.rebuilds
}

func (s *machineState) conditionLocked() condition {
	return condition{phase: s.now, err: s.err, serving: s.held != nil && s.held.serving, quarantined: s.quarantined, replay: s.replay, aside: s.aside, unproven: s.unproven, skipping: s.skipping}
}

// healthy reports whether this replica can execute commands now.
func (s *machineState) healthy(stallAfter time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now == phaseRunning && s.quarantined == "" && !s.replay.Rewrites() && !s.isSlow(stallAfter)
}

func (s *machineState) status(stallAfter time.Duration) service.MachineStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := service.MachineStatus{
		State: s.now.String(), Name: s.opened.Name, Version: s.opened.Version, Aside: s.aside, Skipping: s.skipping, Replay: s.replay,
		Since: s.since, Restarts: s.restarts, Machine: s.active.Name, UpgradedAt: s.active.Since, Upgrade: s.upgrade.Load().status(),
		SnapshotFailure: s.unsaved.last.Load().status(),
	}
	if p := s.opened.Process; p != nil && s.held != nil && s.held.serving {
		m.PID, m.SHA256, m.Started, m.Interpreter = p.PID, p.SHA256, p.Started, p.Interpreter
	}
	if s.opened.Name != "" || s.opened.Process != nil {
		m.Build = new(buildOf(&s.opened))
	}
	if s.lost != nil {
		m.Lost, m.LostAt = s.lost.Error(), s.lostAt
	}
	if s.isSlow(stallAfter) && s.busy.loads {
		m.State, m.Err = phaseStarting.String(), "loading a backup"
	} else if s.isSlow(stallAfter) {
		m.State = machineSlow
		m.Err = fmt.Sprintf("a call into the machine has lasted %s", time.Since(s.busy.Began).Round(time.Millisecond))
	}
	if s.now == phaseRunning && s.quarantined != "" {
		m.State, m.Err = machineQuarantined, s.quarantined
	}
	if s.now == phaseRunning && s.replay.Rewrites() {
		m.State, m.Err = service.MachineRewritten, s.replay.String()
	}
	if s.err != nil {
		m.Err = s.err.Error()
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
	s.held = &heldMachine{Machine: m, serving: true}
	s.opened = o
	return old
}

// openedAs returns the newest machine's own description, and its statefile.ActiveMachine.Name.
func (s *machineState) openedAs() (fsm.Opened, string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.opened, s.active.Name
}
