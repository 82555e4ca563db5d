package poison

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// Deaths is how many machines must die in a row on one command.
const Deaths = 2

// Guard decides which commands and ticks need care, and what to do with each. It
// has no access to the machine or the log: the applier reports events to it and acts
// on its answers. The zero value knows of no death.
//
// Invariants:
//   - The last command that needs care is at or before the position "until".
//   - The field "decisions" holds the decisions that were recorded: for each command, the
//     one that is in force. Decisions about commands in the newest snapshot are dropped.
type Guard struct {
	until                     engine.Position
	suspectsAfter, suspectsTo engine.Position // a machine died on a command in (suspectsAfter, suspectsTo]; both are 0 if no machine has died
	deaths                    int             // how often in a row a machine died while it executed only the entry at suspectsTo
	halt                      Halt            // zero while the machine is not halted
	retrying                  bool            // the present machine may have the command at which it is halted
	awaited                   engine.Position // a command that has thrown, and that the leader may skip; 0 for none
	stored                    []uint64        // the positions that were skipped according to a durable machine's record
	decisions                 map[engine.Position]Decision
}

// NodeFault returns the service.HaltedCommand.NodeFault for the cause of a crash, which is 0 if the machine has
// named none. On a node that is short of disk, such a death counts as the disk's.
func NodeFault(cause fsm.CrashCause, shortOfDisk bool) string {
	switch {
	case cause == fsm.ByDisk, cause == 0 && shortOfDisk:
		return "disk or operating system"
	case cause == fsm.ByMemory:
		return "memory"
	case cause == fsm.ByImport:
		return "libraries"
	}
	return ""
}

// Halt is the command that a machine is halted at.
type Halt struct {
	At      engine.Position
	Version string          // of the machine that died on it
	Tried   engine.Position // position of the decision that chose this version; 0 means none
}

// Until returns a position after which nothing needs care.
func (p *Guard) Until() engine.Position { return p.until }

// Decisions returns the decisions in force, by the position of their command. The caller must not modify them.
func (p *Guard) Decisions() map[engine.Position]Decision { return p.decisions }

// Action is what to do with a command or tick that needs care.
type Action uint8

// The actions.
const (
	Execute       Action = iota // execute the command alone
	Skip                        // the group has decided to skip the command
	SwitchMachine               // the group has decided to execute the command alone on another machine
	StayHalted                  // the group has not decided yet
	Await                       // the command has thrown, and the leader has not decided yet
)

// NeedsCare reports whether the command or tick at a position must be executed alone.
func (p *Guard) NeedsCare(at engine.Position) bool {
	_, decided := p.decisions[at]
	return decided || at == p.awaited || slices.Contains(p.stored, uint64(at)) || p.HaltedAt(at) || p.suspectsAfter < at && at <= p.suspectsTo
}

// HaltedAt reports whether the machine is halted at the command or tick at a position.
func (p *Guard) HaltedAt(at engine.Position) bool { return p.halt.At == at }

// Outdated reports whether the machine was halted at a position because another version of
// the machine died at that position. The present version should try the command, because it
// may survive.
func (p *Guard) Outdated(at engine.Position, version string) bool {
	return p.HaltedAt(at) && p.halt.Tried == 0 && p.halt.Version != version
}

// Action returns what to do with the command or tick at a position, and the group's
// decision about it if there is one.
func (p *Guard) Action(at engine.Position) (do Action, d Decision) {
	d, decided := p.decisions[at]
	switch {
	case p.HaltedAt(at) && !p.Released() && !p.retrying:
		return StayHalted, d
	case d.Machine != "":
		return SwitchMachine, d
	case decided:
		return Skip, d
	case slices.Contains(p.stored, uint64(at)): // its decision is not known to be committed yet
		return Skip, Decision{Threw: true}
	case at == p.awaited:
		return Await, d
	}
	return Execute, d
}

// Released reports whether the group has decided about the command that the machine is
// halted at.
func (p *Guard) Released() bool {
	return p.decisions[p.halt.At].Decided > p.halt.Tried
}

// Passed records that the command or tick at a position was executed or
// skipped.
func (p *Guard) Passed(at engine.Position) {
	if at >= p.suspectsTo {
		p.suspectsAfter, p.suspectsTo, p.deaths = 0, 0, 0
	}
	p.updateUntil()
}

// Died records that the machine died on the entries in (after, to]. It reports
// whether the last of these entries is poison.
func (p *Guard) Died(after, to engine.Position) (poison bool) {
	alone := p.suspectsAfter < to && to <= p.suspectsTo
	if !alone || to != p.suspectsTo {
		p.deaths = 0
	}
	p.suspectsAfter, p.suspectsTo = after, to
	if alone {
		p.deaths++
	}
	if poison = p.deaths >= Deaths; poison {
		p.deaths = 0
	}
	p.updateUntil()
	return poison
}

// SetAwaited records the position of a command that has thrown, and that must wait for a decision; 0 for none.
func (p *Guard) SetAwaited(at engine.Position) {
	p.awaited = at
	p.updateUntil()
}

// SetStored records where a durable machine has skipped. The replay of what it has stored must know that, or it
// would count the command as executed.
func (p *Guard) SetStored(skippedAt []uint64) {
	p.stored = skippedAt
	p.updateUntil()
}

// SetHalt records the command that the machine is halted at, zero for none.
func (p *Guard) SetHalt(h Halt) {
	p.halt, p.retrying = h, false
	p.updateUntil()
}

// Retry lets the present machine have the command that it is halted at.
func (p *Guard) Retry() { p.retrying = true }

// RetriesAt reports whether the present machine has got the command at a position because of Retry.
func (p *Guard) RetriesAt(at engine.Position) bool { return p.retrying && p.HaltedAt(at) }

// StartAt records that a machine starts from the state at a position. The machine does
// not execute the commands up to that position again, so they need no care.
func (p *Guard) StartAt(start engine.Position) {
	p.retrying = false
	if p.suspectsTo <= start {
		p.suspectsAfter, p.suspectsTo, p.deaths = 0, 0, 0
	}
	maps.DeleteFunc(p.decisions, func(at engine.Position, _ Decision) bool { return at <= start })
	p.updateUntil()
}

func (p *Guard) updateUntil() {
	p.until = max(p.suspectsTo, p.halt.At, p.awaited)
	for _, at := range p.stored {
		p.until = max(p.until, engine.Position(at))
	}
	for at := range p.decisions {
		p.until = max(p.until, at)
	}
}

// Record adds a decision that was found in the log at the given position. All replicas
// follow the first decision about a command, unless a later skip overrules it.
func (p *Guard) Record(d Decision, at engine.Position) (refusal error) {
	d.Decided = at
	known, found := p.decisions[d.At]
	switch {
	case d.At >= at:
		return engine.ErrInvalid.Because("the command of a decision must come before it in the log")
	case known.Decided == at:
		return nil
	case found && (d.Machine != "" || d.Overrules != known.Decided):
		return errDecided(d)
	}
	if p.decisions == nil {
		p.decisions = map[engine.Position]Decision{}
	}
	p.decisions[d.At] = d
	p.updateUntil()
	return nil
}

// Check is called when the applier reaches the decision's own position in the log.
// If this replica has not followed the decision, the result "err" makes the machine restart
// from a state before the command. The lists are those of AddRecent, with the positions at which the replica
// has skipped, and has switched machines.
func (p *Guard) Check(d Decision, at engine.Position, skippedAt, switchedAt []uint64) (refusal, err error) {
	if refusal := p.Record(d, at); refusal != nil {
		return refusal, nil
	}
	skipped, switched := inRecent(skippedAt, uint64(d.At)), inRecent(switchedAt, uint64(d.At))
	switch {
	case d.Machine == "" && skipped, d.Machine != "" && switched:
		return nil, nil
	case skipped, switched && d.Overrules == 0:
		return errDecided(d), nil
	}
	return nil, executedError(d)
}

// CheckStored returns an error if a durable machine has executed a command that the group has skipped. The machine has
// stored everything up to a position, and has skipped at the others.
func (p *Guard) CheckStored(to engine.Position, skippedAt []uint64) error {
	for at, d := range p.decisions {
		if at <= to && d.Machine == "" && !inRecent(skippedAt, uint64(at)) {
			return executedError(d)
		}
	}
	return nil
}

// CheckReplayed is CheckStored for one decision to skip, which was found after the machine had been opened.
func (p *Guard) CheckReplayed(d Decision, storedTo engine.Position) error {
	if d.Decided != 0 && d.At <= storedTo && !inRecent(p.stored, uint64(d.At)) {
		return executedError(d)
	}
	return nil
}

// Decision is the group's decision about a command: skip it, or switch to another
// machine that executes it.
type Decision struct {
	Number  uint64
	Tick    bool            // the decision is about the tick before the command, not the command
	At      engine.Position // position of the command or tick
	Decided engine.Position // position of the decision itself
	// Overrules is the position of an earlier decision about the same command, if the
	// machine chosen by that decision died too. Only a decision to skip the command may
	// overrule another decision. 0 means that none is overruled.
	Overrules engine.Position
	Machine   string // as in GroupSpec.Machine; "" to skip
	// DropFields and Seed are those of codec.Successor.
	DropFields []string
	Seed       fsm.Seed
	// Threw: the leader has decided by itself to skip the command, which has thrown the given exception.
	// Such a decision is proposed only at level.Skips or higher.
	Threw     bool
	Exception string
	// Restore: the entry at the position is a restore, and is skipped as a whole. Tick is true too. Such a decision
	// is proposed only at level.SkipsRestores or higher.
	Restore bool
}

// The first byte of a decision, after the control kind.
const (
	aboutCommand = iota // the body ends with a codec.Successor
	aboutTick           // likewise
	aboutThrow          // the body ends with the exception
	aboutRestore        // like aboutTick
)

// Body returns the control entry that proposes the decision.
func (d Decision) Body() []byte {
	about := byte(aboutCommand)
	if d.Threw {
		about = aboutThrow
	} else if d.Restore {
		about = aboutRestore
	} else if d.Tick {
		about = aboutTick
	}
	b := binary.AppendUvarint([]byte{byte(codec.ControlDecision), about}, d.Number)
	b = binary.AppendUvarint(b, uint64(d.At))
	b = binary.AppendUvarint(b, uint64(d.Overrules))
	if d.Threw {
		return append(b, d.Exception...)
	}
	return d.Successor().Append(b)
}

// Successor returns the machine that executes the command.
func (d Decision) Successor() codec.Successor {
	return codec.Successor{Machine: d.Machine, DropFields: d.DropFields, Seed: d.Seed}
}

// ReadDecision decodes the bytes that follow the control kind.
func ReadDecision(d *codec.Decoder) Decision {
	about := d.Byte()
	s := Decision{Tick: about == aboutTick, Threw: about == aboutThrow, Number: d.Uvarint(), At: engine.Position(d.Uvarint()), Overrules: engine.Position(d.Uvarint())}
	if about == aboutRestore {
		s.Tick, s.Restore = true, true
	}
	if s.Threw {
		s.Exception = string(d.Take(len(d.Rest)))
		return s
	}
	next := d.Successor()
	s.Machine, s.DropFields, s.Seed = next.Machine, next.DropFields, next.Seed
	return s
}

// What names the command, tick or restore.
func (d Decision) What() string {
	return (&service.HaltedCommand{Number: d.Number, Tick: d.Tick, Restore: d.Restore}).What()
}

func executedError(d Decision) error {
	return fmt.Errorf("this replica has executed %s before the group decided otherwise; see 'diarchy group rebuild'", d.What())
}

func errDecided(d Decision) error {
	return engine.ErrConflict.Because("the group has already decided about %s", d.What())
}

// decisionsKept limits how many skipped commands a group remembers, and how many switches to
// another machine.
const decisionsKept = 64

// AddRecent returns a new sorted list with numbers added. It keeps only the newest
// decisionsKept.
func AddRecent(list []uint64, numbers ...uint64) []uint64 {
	all := slices.Concat(list, numbers)
	slices.Sort(all)
	all = slices.Compact(all)
	return all[max(0, len(all)-decisionsKept):]
}

// inRecent reports whether number is in the list. It is also true for numbers that are
// so old that they may have been dropped.
func inRecent(list []uint64, number uint64) bool {
	return slices.Contains(list, number) || len(list) == decisionsKept && number < list[0]
}
