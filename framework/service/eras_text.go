package service

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
)

// This file has what people are told about eras.

// String returns the settings as in "vsr (memory, pipeline=4)". It leaves out the durability "disk".
func (s EngineSettings) String() string {
	var more []string
	if s.Durability != "" && s.Durability != "disk" {
		more = append(more, s.Durability)
	}
	for _, key := range slices.Sorted(maps.Keys(s.Options)) {
		more = append(more, key+"="+s.Options[key])
	}
	if len(more) == 0 {
		return s.Engine
	}
	return s.Engine + " (" + strings.Join(more, ", ") + ")"
}

// SettingsAt returns what the group runs on in one of its present terms. From the seal until the switch is
// finished, that is no longer what its spec says.
func (g *GroupInfo) SettingsAt(t engine.Term) EngineSettings {
	if g.Switch != nil && t >= g.Switch.To.TermBase() {
		return g.Switch.Settings
	}
	return g.EngineSettings()
}

// TermText formats a term as in "view 3 of era 2". The function "own" has each engine's word for a term.
// It is not asked about an era that is over, whose engine is no longer known.
func (g *GroupInfo) TermText(t engine.Term, own func(engine string, t engine.Term) string) string {
	era := g.Era
	if g.Switch != nil && t >= g.Switch.To.TermBase() {
		era = g.Switch.To
	}
	if t < era.TermBase() {
		return fmt.Sprintf("term %d", t)
	}
	text := own(g.SettingsAt(t).Engine, t-era.TermBase())
	if era.Number == 0 {
		return text
	}
	return fmt.Sprintf("%s of era %d", text, era.Number)
}

// SwitchReason says why the group begins an era. A switch must be under way.
func (g *GroupInfo) SwitchReason() string {
	switch w := g.Switch; {
	case w.ChangesMembers():
		return "the group changes its members"
	case w.Purge:
		return "the group purges its log"
	case w.Settings.Engine == g.Engine:
		return "the group changes the settings of its engine"
	}
	return "the group switches from " + g.Engine + " to " + g.Switch.Settings.Engine
}

// ErasText explains the group's era or its switch in one sentence; "" if it has never tried one. Its
// argument is that of GroupStatus.SwitchProgress.
func (g *GroupInfo) ErasText(progress string) string {
	switch {
	case g.Switch != nil && g.Switch.Settings.Equal(g.EngineSettings()):
		return "beginning a new era on the same engine, as each purge and each change of fixed members does: " + progress
	case g.Switch != nil:
		return fmt.Sprintf("switching from %s to %s: %s", g.EngineSettings(), g.Switch.Settings, progress)
	case g.CalledOff != "":
		return fmt.Sprintf("the latest switch was called off, and the group has stayed on %s: %s", g.EngineSettings(), g.CalledOff)
	case g.Era.Number > 0:
		return fmt.Sprintf("era %d: each switch of the engine begins an era, as do a purge and a change of members on a partial engine; this one runs on %s", g.Era.Number, g.EngineSettings())
	}
	return ""
}

// SwitchProgress says in a few words how far the switch of engines has come; "" if none is under way.
func (s *GroupStatus) SwitchProgress() string {
	w := s.Switch
	if w == nil {
		return ""
	}
	started, entered, anchored := 0, 0, 0
	for _, r := range s.Replicas {
		switch {
		case r.Era.Next == w.To.ID:
			started++
		case r.Era.ID == w.To.ID && r.Era.Anchored:
			anchored++
			fallthrough
		case r.Era.ID == w.To.ID:
			entered++
		}
	}
	what, runs := "engine", "on"
	if w.Settings.Equal(s.EngineSettings()) {
		what, runs = "era", "in"
	}
	switch {
	case w.ChangesMembers() && entered > 0:
		return fmt.Sprintf("the new members serve, and %d of %d have a snapshot in their era", anchored, len(w.Members))
	case w.ChangesMembers():
		return fmt.Sprintf("the old members still serve, and %d of the %d new ones are ready", started, len(w.Members))
	case entered > 0:
		return fmt.Sprintf("the group runs %s the new %s, and %d of %d members have a snapshot there", runs, what, anchored, len(w.Members))
	case w.Decided:
		return "it is decided, and the old " + what + " still takes the commands"
	}
	return fmt.Sprintf("%d of %d members have started the new %s", started, len(w.Members), what)
}
