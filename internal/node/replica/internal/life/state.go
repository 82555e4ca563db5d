package life

import (
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// A Phase says what a replica's machine is doing.
type Phase uint8

// The phases. Their names are those of service.MachineStatus.State.
const (
	Starting  Phase = iota // a machine is being opened and given a state, or is about to be
	Replaying              // it executes the log, and is behind what the replica has shown before
	Running
	Down    // there is no machine: the last was lost, or the replica stands aside
	Halted  // the machine runs, but may not execute the next command
	Stopped // the replica is closed; no phase follows
)

func (p Phase) String() string {
	return [...]string{"starting", "replaying", "running", "down", "halted", "stopped"}[p]
}

// A State is one moment in the life of a replica's machine. It is never modified: each change returns another State. So
// any goroutine may ask one, and gets answers that belong together.
//
// Invariants, which Check asserts in this order:
//  1. There is a cause in the phases Down and Halted, and in no other.
//  2. A machine that is down has failed, and one that runs has not.
//  3. A replica that has stood aside counts as failed, and its phase is Down, Starting or Replaying.
//  4. A skip is hidden from clients only while the machine has not failed, and is neither halted nor stopped.
type State struct {
	phase Phase
	since time.Time
	cause error // why the machine is down or halted

	serving  bool // a machine is attached, and has its state
	failed   bool // the phase was Down, and has not been Running since
	skipping bool // a machine that worked has thrown, and the next has not passed the command yet

	leaving bool // the node wants the replica to stand aside, even if its machine still runs
	aside   bool // the replica has stood aside, and no machine has run, halted or failed since

	lacksState  bool // the last start has found neither a snapshot nor the log from its beginning
	ignoresData bool // a durable machine must be restored from the snapshot, whatever it has stored

	// unproven is set while what the replica retains may be wrong, and no machine has caught up to replace it.
	unproven bool
	doubts   uint64 // how often unproven was set

	quarantine string          // why the log has quarantined the replica; "" while it has not
	replay     *service.Replay // what the audit of the last replay has found, or nil
	halt       *Halt           // nil unless a command is known to crash the machine

	restarts int
	lost     error // why the previous machine was lost
	lostAt   time.Time
}

// New returns the state of a replica that has just been opened.
func New(now time.Time) *State { return &State{phase: Starting, since: now} }

// Check returns the first invariant that does not hold, or nil.
func (s *State) Check() error {
	switch {
	case (s.cause != nil) != (s.phase == Down || s.phase == Halted):
		return errors.New("1: the cause does not fit the phase")
	case s.phase == Down && !s.failed, s.phase == Running && s.failed:
		return errors.New("2: the failure does not fit the phase")
	case s.aside && (!s.failed || s.phase != Down && !s.phase.loads()):
		return errors.New("3: a machine works while the replica stands aside")
	case s.skipping && (s.failed || s.phase != Running && !s.phase.loads()):
		return errors.New("4: a skip hides a failure")
	}
	return nil
}

func (p Phase) loads() bool { return p == Starting || p == Replaying }

// Phase returns the present phase.
func (s *State) Phase() Phase { return s.phase }

// Since returns when the present phase was last entered.
func (s *State) Since() time.Time { return s.since }

// IsServing reports whether a machine is attached, and has its state. Only Refusal says whether it may be asked.
func (s *State) IsServing() bool { return s.serving }

// IsSkipping reports whether requests wait for the machine that follows one that has thrown.
func (s *State) IsSkipping() bool { return s.skipping }

// MustStandAside reports whether the node wants the replica to be without a machine.
func (s *State) MustStandAside() bool { return s.leaving }

// StandsAside reports whether the replica has given up its machine for that, and has not started another.
func (s *State) StandsAside() bool { return s.aside && s.phase == Down }

// LacksState reports whether no machine can start until the replica is given another's state.
func (s *State) LacksState() bool { return s.lacksState }

// IgnoresData reports whether the next machine must be restored from the snapshot, even if it has newer data of its own.
func (s *State) IgnoresData() bool { return s.ignoresData }

// IsQuarantined reports whether the log has quarantined the replica. See also IsDistrusted.
func (s *State) IsQuarantined() bool { return s.quarantine != "" }

// Replay returns what the audit of the last replay has found, or nil.
func (s *State) Replay() *service.Replay { return s.replay }

// Halt returns the command that crashes the machine, or nil. It is known before the phase is Halted, while the next
// machine replays up to the command, and during a retry.
func (s *State) Halt() *Halt { return s.halt }

// A Halt is the command that a replica's machine is halted at. The replica saves it on disk. It is never modified.
type Halt struct {
	service.HaltedCommand
	Incarnation uint32 `json:"incarnation"`
	Machine     string `json:"machine"` // the version that died on the command
	// Tried is the position of the decision that chose this version; 0 means none.
	Tried engine.Position `json:"tried,omitempty"`
	Since time.Time       `json:"since"`
	// Newcomer is the build that died, if it had not yet replayed what another build had executed.
	Newcomer *service.Build `json:"newcomer,omitempty"`
	// Limits is the fsm.Process.Limits of the plugin that died. Old data lacks it.
	Limits string `json:"limits,omitempty"`
	// The command's caller, or the tick's notices. The log's entry does not tell them.
	Caller  fsm.Caller   `json:"caller,omitzero"`
	Notices []fsm.Notice `json:"notices,omitempty"`
}

// BlamesAnother reports whether a new build has caused the halt, and is gone again. Its version may be the same.
func (h *Halt) BlamesAnother(b service.Build) bool {
	return h.Tried == 0 && h.Newcomer != nil && *h.Newcomer != b
}
