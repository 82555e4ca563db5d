package service

import (
	"cmp"
	"maps"

	"github.com/diarchy/diarchy/framework/engine"
)

// A SwitchRequest says what a group is to run on. What it leaves out stays as it is.
type SwitchRequest struct {
	Engine, Durability string
	// Options are changes of the present options, in which an empty value removes one. Another engine
	// begins without options.
	Options map[string]string
	// Wait returns only when the switch is finished, or has been called off (ErrConflict).
	Wait   bool
	DryRun bool
	// Cancel calls off the switch that is under way. Once that is decided, the error is ErrConflict.
	Cancel bool
}

// A SwitchReport is the answer to a SwitchRequest.
type SwitchReport struct {
	From EngineSettings `json:"from"`
	To   EngineSettings `json:"to"`
	// Finished is true if the group runs on To, and no switch is under way.
	Finished bool `json:"finished"`
	// Obstacles has a sentence for each thing that stands in the way of a dry run.
	Obstacles []string `json:"obstacles,omitempty"`
}

// EngineSettings are what a switch can change.
type EngineSettings struct {
	Engine     string            `json:"engine"`
	Durability string            `json:"durability"`
	Options    map[string]string `json:"options,omitempty"`
}

// Equal reports whether the settings are the same.
func (s EngineSettings) Equal(o EngineSettings) bool {
	return s.Engine == o.Engine && s.Durability == o.Durability && maps.Equal(s.Options, o.Options)
}

// EngineSettings returns those of a spec.
func (s *GroupSpec) EngineSettings() EngineSettings {
	return EngineSettings{s.Engine, s.Durability, s.Options}
}

// SetEngineSettings changes those of a spec.
func (s *GroupSpec) SetEngineSettings(to EngineSettings) {
	s.Engine, s.Durability, s.Options = to.Engine, to.Durability, to.Options
}

// An Era is a stretch of a group's log that one engine agrees on, with one set of settings. Each switch
// begins a new one. The zero Era is the one in which a group is created.
type Era struct {
	// Number counts the switches. ID tells the era from all that were prepared and called off.
	Number int    `json:"number"`
	ID     uint64 `json:"id"`
	// Level is the cluster's feature level when the era was prepared.
	Level int `json:"level"`
	// Base is the position at which the era before has ended. It is known once the switch is finished.
	Base engine.Position `json:"base,omitempty"`
	// Terms is the result of TermBaseAfter when the era was prepared. A recovery may raise it. Use TermBase.
	Terms engine.Term `json:"terms,omitempty"`
}

// TermBase is what the group adds to the terms of the era's engine.
func (e Era) TermBase() engine.Term { return max(e.Terms, engine.Term(e.Number)*TermsPerEra) }

// TermBaseAfter returns a round number above all terms that a group can reach from its present one, as long
// as its members stay. A change of members or a recovery can make an engine's terms leap much further.
func TermBaseAfter(t engine.Term) engine.Term {
	return ((t+TermsPerEra/2)/TermsPerEra + 1) * TermsPerEra
}

// NextEra returns the era that a switch would begin now. The catalogue adds its ID and level.
func (s *GroupStatus) NextEra() Era {
	return Era{Number: s.Era.Number + 1, Terms: TermBaseAfter(max(s.Term, s.Era.TermBase()))}
}

// A Switch is a change of era that is under way. It is never modified.
type Switch struct {
	To       Era            `json:"to"`
	Settings EngineSettings `json:"settings"`
	// Members found the new era.
	Members []engine.Member `json:"members"`
	// Decided: the members have started the new engine, and a leader may seal. Only a leader can still
	// call the switch off: see Eras.Unsealed.
	Decided bool `json:"decided,omitempty"`
	// ByMajority: the old engine has fixed members, and the decision does not wait for a minority. Late lists the
	// members that had not started the new engine at the decision.
	ByMajority bool            `json:"by_majority,omitempty"`
	Late       []engine.NodeID `json:"late,omitempty"`
	// Joins is the member that only the new era has, and Leaves the one that only the old era has. If they are the
	// same node, a new replica there takes the place of an earlier one.
	Joins  engine.NodeID `json:"joins,omitempty"`
	Leaves engine.NodeID `json:"leaves,omitempty"`
	// Purge: the settings stay, and the new era only replaces the log.
	Purge bool `json:"purge,omitempty"`
}

// ChangesMembers reports whether the new era is a step of a move. Its settings are then those of the old one.
func (w *Switch) ChangesMembers() bool { return w.Joins != "" || w.Leaves != "" }

// A Founding has what a late member needs to found an era: those fields of its finished Switch. It is never modified.
type Founding struct {
	Members []engine.Member `json:"members"`
	Late    []engine.NodeID `json:"late"`
}

// Eras is how far a group has come with its switches. The group's spec has the settings of Era.
type Eras struct {
	Era    Era     `json:"era,omitzero"`
	Switch *Switch `json:"switch,omitempty"`
	// Founding is set if Era has late members.
	Founding *Founding `json:"founding,omitempty"`
	// CalledOff says why the latest switch was called off, if it was.
	CalledOff string `json:"called_off,omitempty"`
	// Unsealed is 0 unless a decided switch was called off in this era, because its engine had stopped
	// working. A leader had then committed this position without a seal, so no earlier seal ever counts.
	Unsealed engine.Position `json:"unsealed,omitempty"`
	// ErasAt is the number of the catalogue's command that has last changed these fields.
	ErasAt uint64 `json:"eras_at,omitempty"`
}

// Decided reports whether a switch is under way and decided.
func (e *Eras) Decided() bool { return e.Switch != nil && e.Switch.Decided }

// HasSwitched reports whether the group has switched its engine, or is switching it.
func (e *Eras) HasSwitched() bool { return e.Era.Number > 0 || e.Switch != nil }

// Supersedes reports whether e is a later state than the other. Even a catalogue that has lost commands in
// a recovery cannot take a decision back.
func (e *Eras) Supersedes(other *Eras) bool {
	step := func(e *Eras) int {
		if e.Decided() {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(e.Era.Number, other.Era.Number), cmp.Compare(e.Unsealed, other.Unsealed),
		cmp.Compare(step(e), step(other)), cmp.Compare(e.ErasAt, other.ErasAt)) > 0
}

// TermsPerEra keeps terms rising across engines: in era 2, the engine's term 5 is the group's term 2000000005,
// unless earlier engines have had higher terms. See Era.TermBase.
const TermsPerEra = 1_000_000_000

// EraStatus is how far one replica has come with its group's switches.
type EraStatus struct {
	// Number and ID are those of the era whose engine takes the replica's commands.
	Number int    `json:"number,omitempty"`
	ID     uint64 `json:"id,omitempty"`
	// Anchored: the replica has a snapshot in that era, so it needs no earlier one. It is false in era 0.
	Anchored bool `json:"anchored,omitempty"`
	// Base is that era's. Outside: the replica has no part in that era, and runs no engine for it.
	Base    engine.Position `json:"base,omitempty"`
	Outside bool            `json:"outside,omitempty"`
	// Next is the ID of the next era, once the replica has durably started its engine. NextErr says why
	// it has not.
	Next    uint64 `json:"next,omitempty"`
	NextErr string `json:"next_error,omitempty"`
	// LeadsNext: the replica leads the next era, which has its first entry.
	LeadsNext bool `json:"leads_next,omitempty"`
}
