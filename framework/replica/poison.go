package replica

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// A command can crash every machine that executes it. The applier finds that command and
// halts before it, instead of crashing again and again:
//
//  1. The machine dies while it executes a batch. A new machine replays the log and
//     executes the commands of that batch one at a time.
//  2. A command on which machines die poisonDeaths times in a row is poison. Deaths
//     between calls or at other commands do not count. A tick can be poison too.
//  3. The next machine executes everything before the poison and stops there (Halted).
//     It still answers reads of its state.
//  4. The log is scanned for the group's decision about the command (Group.Resolve). All
//     replicas do the same at that command: they skip it, or switch to another machine
//     that executes it.
const poisonDeaths = 2

// poisonGuard decides which commands and ticks need care, and what to do with each. It
// has no access to the machine or the log: the applier reports events to it and acts
// on its answers (halt.go).
//
// Invariants:
//   - The last command that needs care is at or before the position "until".
//   - The field "decisions" holds the decisions that were found in the log up to
//     scannedTo: for each command, the one that is in force. Decisions about commands in
//     the newest snapshot are dropped.
type poisonGuard struct {
	until                     engine.Position
	suspectsAfter, suspectsTo engine.Position // a machine died on a command in (suspectsAfter, suspectsTo]; both are 0 if no machine has died
	deaths                    int             // how often in a row a machine died while it executed only the entry at suspectsTo
	halt                      *halt           // nil while the machine is not halted
	decisions                 map[engine.Position]decision
	scannedTo                 engine.Position // the log was scanned for decisions up to this position
}

// action is what to do with a command or tick that needs care.
type action uint8

const (
	actionExecute       action = iota // execute the command alone
	actionSkip                        // the group has decided to skip the command
	actionSwitchMachine               // the group has decided to execute the command alone on another machine
	actionStayHalted                  // the group has not decided yet
)

// needsCare reports whether the command or tick at a position must be executed alone.
func (p *poisonGuard) needsCare(at engine.Position) bool {
	_, decided := p.decisions[at]
	return decided || p.haltedAt(at) || p.suspectsAfter < at && at <= p.suspectsTo
}

func (p *poisonGuard) haltedAt(at engine.Position) bool {
	return p.halt != nil && p.halt.Position == at
}

// outdated reports whether the machine was halted at a position because another version of
// the machine died at that position. The present version should try the command, because it
// may survive.
func (p *poisonGuard) outdated(at engine.Position, version string) bool {
	return p.haltedAt(at) && p.halt.Tried == 0 && p.halt.Machine != version
}

// action returns what to do with the command or tick at a position, and the group's
// decision about it if there is one.
func (p *poisonGuard) action(at engine.Position) (do action, d decision) {
	d, decided := p.decisions[at]
	switch {
	case p.haltedAt(at) && !p.released():
		return actionStayHalted, d
	case d.machine != "":
		return actionSwitchMachine, d
	case decided:
		return actionSkip, d
	}
	return actionExecute, d
}

// released reports whether the group has decided about the command that the machine is
// halted at.
func (p *poisonGuard) released() bool {
	return p.decisions[p.halt.Position].decided > p.halt.Tried
}

// The method "passed" records that the command or tick at a position was executed or
// skipped.
func (p *poisonGuard) passed(at engine.Position) {
	if at >= p.suspectsTo {
		p.suspectsAfter, p.suspectsTo, p.deaths = 0, 0, 0
	}
	p.updateUntil()
}

// The method "died" records that the machine died on the entries in (after, to]. It reports
// whether the last of these entries is poison.
func (p *poisonGuard) died(after, to engine.Position) (poison bool) {
	alone := p.suspectsAfter < to && to <= p.suspectsTo
	if !alone || to != p.suspectsTo {
		p.deaths = 0
	}
	p.suspectsAfter, p.suspectsTo = after, to
	if alone {
		p.deaths++
	}
	if poison = p.deaths >= poisonDeaths; poison {
		p.deaths = 0
	}
	p.updateUntil()
	return poison
}

// setHalt records the command that the machine is halted at, nil for none.
func (p *poisonGuard) setHalt(h *halt) {
	p.halt = h
	p.updateUntil()
}

// startAt records that a machine starts from the state at a position. The machine does
// not execute the commands up to that position again, so they need no care.
func (p *poisonGuard) startAt(start engine.Position) {
	if p.suspectsTo <= start {
		p.suspectsAfter, p.suspectsTo, p.deaths = 0, 0, 0
	}
	maps.DeleteFunc(p.decisions, func(at engine.Position, _ decision) bool { return at <= start })
	p.updateUntil()
}

func (p *poisonGuard) updateUntil() {
	p.until = p.suspectsTo
	if p.halt != nil {
		p.until = max(p.until, p.halt.Position)
	}
	for at := range p.decisions {
		p.until = max(p.until, at)
	}
}

// record adds a decision that was found in the log at the given position. All replicas
// follow the first decision about a command, unless a later skip overrules it.
func (p *poisonGuard) record(d decision, at engine.Position) (refusal error) {
	d.decided = at
	known, found := p.decisions[d.at]
	switch {
	case d.at >= at:
		return engine.ErrInvalid.Because("the command of a decision must come before it in the log")
	case known.decided == at:
		return nil
	case found && (d.machine != "" || d.overrules != known.decided):
		return errDecided(d)
	}
	if p.decisions == nil {
		p.decisions = map[engine.Position]decision{}
	}
	p.decisions[d.at] = d
	p.updateUntil()
	return nil
}

// decision is the group's decision about a command: skip it, or switch to another
// machine that executes it.
type decision struct {
	number  uint64
	tick    bool            // the decision is about the tick before the command, not the command
	at      engine.Position // position of the command or tick
	decided engine.Position // position of the decision itself
	// overrules is the position of an earlier decision about the same command, if the
	// machine chosen by that decision died too. Only a decision to skip the command may
	// overrule another decision. 0 means that none is overruled.
	overrules engine.Position
	machine   string // as in GroupSpec.Machine; "" to skip
}

func (d decision) body() []byte {
	b := binary.AppendUvarint([]byte{byte(codec.ControlDecision), codec.BoolByte(d.tick)}, d.number)
	b = binary.AppendUvarint(b, uint64(d.at))
	b = binary.AppendUvarint(b, uint64(d.overrules))
	return append(b, d.machine...)
}

func readDecision(d *codec.Decoder) decision {
	return decision{tick: d.Byte() == 1, number: d.Uvarint(), at: engine.Position(d.Uvarint()), overrules: engine.Position(d.Uvarint()), machine: string(d.Rest)}
}

func (d decision) what() string { return service.CommandOrTick(d.number, d.tick) }

// halt is the command that a replica's machine is halted at. It is saved on disk.
type halt struct {
	service.HaltedCommand
	Incarnation uint32 `json:"incarnation"`
	Machine     string `json:"machine"` // the version that died on the command
	// Tried is the position of the decision that chose this version; 0 means none.
	Tried engine.Position `json:"tried,omitempty"`
	Since time.Time       `json:"since"`
	// The command's caller, or the tick's notices. The log's entry does not tell them.
	Caller  fsm.Caller   `json:"caller,omitzero"`
	Notices []fsm.Notice `json:"notices,omitempty"`
}

func executedError(d decision) error {
	return fmt.Errorf("this replica has executed %s before the group decided otherwise; see 'diarchy group rebuild'", d.what())
}

func errDecided(d decision) error {
	return engine.ErrConflict.Because("the group has already decided about %s", d.what())
}

// decisionsKept limits how many skipped commands a group remembers, and how many switches to
// another machine.
const decisionsKept = 64

// addRecent returns a new sorted list with numbers added. It keeps only the newest
// decisionsKept.
func addRecent(list []uint64, numbers ...uint64) []uint64 {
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
