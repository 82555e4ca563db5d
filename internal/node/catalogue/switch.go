package catalogue

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// The stages of a switch. Each names the switch in Command.Eras. The catalogue's part is to decide
// between going on and calling off, which the group's log cannot do: a snapshot would hide the decision.
const (
	Prepared Stage = "prepared" // Nodes: the group's Placed when its members were read; Move, if it is a step of one
	// Decided: the members have started the new era. Each leader sends it, and seals only after its success.
	Decided Stage = "decided"
	// CalledOff has the reason. For a decided switch it also needs Unsealed, and the ErasAt that the sender had
	// read before it committed that position: a leader that has decided since then may seal.
	CalledOff Stage = "called off"
	// Reached takes over Command.Eras and the settings of Command.Spec, if they are later. The leader
	// finishes a switch with it, and any replica tells a catalogue that has lost commands in a recovery.
	Reached Stage = "reached"
)

func (s *State) applySwitch(g *Group, c Command) error {
	switch {
	case g.System:
		return engine.ErrInvalid.Because("the system group cannot switch its engine")
	case c.Eras == nil || c.Stage == Reached && c.Spec == nil || c.Stage != Reached && c.Eras.Switch == nil:
		return engine.ErrInvalid.Because("%s names no switch", c.Op)
	case c.Stage == Reached:
		if c.Incarnation >= g.Incarnation && c.Eras.Supersedes(&g.Eras) { // not from members that a recovery has left behind
			g.reachEras(c)
		}
		return nil
	case c.Stage == Prepared && c.Move != nil:
		return g.prepareChange(s, *c.Eras.Switch, c.Move.ID)
	case c.Stage == Prepared:
		return s.prepareSwitch(g, *c.Eras.Switch, c.Nodes)
	}
	to, revocable := c.Eras.Switch.To, s.FeatureLevel() >= level.SwitchesEnd
	switch under := g.Switch != nil && g.Switch.To.ID == to.ID; {
	case revocable && c.Stage == CalledOff && under && g.Switch.Decided && c.Eras.ErasAt == g.ErasAt && c.Eras.Unsealed > g.Unsealed:
		g.callOff(c.Eras.CalledOff)
		g.Unsealed = c.Eras.Unsealed
	case c.Stage == CalledOff && (under && g.Switch.Decided || g.Era.ID == to.ID):
		return engine.ErrConflict.Because("the switch of group %q is decided, and cannot be called off: switch back when it is finished", g.Name)
	case revocable && c.Stage == Decided && !under:
		return engine.ErrConflict.Because("that switch of group %q is not under way", g.Name)
	case !under || g.Switch.Decided && !revocable:
		return nil
	case c.Stage == CalledOff:
		g.callOff(c.Eras.CalledOff)
	case c.Stage == Decided:
		decided := *g.Switch
		if decided.ByMajority && !decided.Decided { // a later leader may only have missed an answer
			decided.Late = c.Eras.Switch.Late
		}
		decided.Decided, g.Switch = true, &decided
	default:
		return engine.ErrInvalid.Because("unknown stage %q of a switch", c.Stage)
	}
	g.ErasAt = max(s.Number, g.ErasAt+1)
	return nil
}

func (s *State) prepareSwitch(g *Group, w service.Switch, placed []engine.NodeID) error {
	w.Purge = w.Purge && s.FeatureLevel() >= level.Purges
	switch isSame := g.EngineSettings().Equal(w.Settings); {
	case g.Switch != nil && g.Switch.ChangesMembers():
		return engine.ErrChangeInProgress.Because("the members of group %q are being changed", g.Name)
	case g.Switch != nil && g.Switch.Settings.Equal(w.Settings), g.Switch == nil && isSame && !w.Purge:
		return nil
	case w.Purge && !isSame:
		return engine.ErrChangeInProgress.Because("another switch of group %q came first", g.Name)
	case g.Switch != nil || w.To.Number != g.Era.Number+1:
		return engine.ErrChangeInProgress.Because("another switch of group %q came first", g.Name)
	case g.Move != nil || !slices.Equal(g.Placed, placed):
		return engine.ErrChangeInProgress.Because("the members of group %q are being changed", g.Name)
	}
	spec := g.GroupSpec
	spec.SetEngineSettings(w.Settings)
	if err := spec.Validate(); err != nil {
		return err
	}
	if err := CheckSettled(s, spec.Engine, g); err != nil {
		return err
	}
	w.Joins, w.Leaves = "", ""
	g.beginSwitch(s, w)
	return nil
}

// prepareChange begins an era with other members, as a step of the group's move.
func (g *Group) prepareChange(s *State, w service.Switch, move engine.UUID) error {
	switch m := g.Move; {
	case !g.ChangesByEras(s) || !w.ChangesMembers() || len(w.Members) == 0:
		return engine.ErrInvalid.Because("group %q does not change its members by such an era", g.Name)
	case m == nil || m.ID != move || w.To.Number != g.Era.Number+1:
		return engine.ErrChangeInProgress.Because("another change of group %q came first", g.Name)
	case g.Switch != nil:
		return nil
	case m.Back && (w.Joins != "" || w.Leaves != m.To), w.Joins != "" && !slices.Contains(g.Placed, w.Joins):
		return engine.ErrChangeInProgress.Because("the change of group %q has been given up", g.Name)
	}
	w.Settings, w.Purge = g.EngineSettings(), false
	g.beginSwitch(s, w)
	return nil
}

func (g *Group) beginSwitch(s *State, w service.Switch) {
	g.ErasAt = max(s.Number, g.ErasAt+1)
	w.To = service.Era{Number: w.To.Number, ID: g.ErasAt, Level: s.FeatureLevel(), Terms: w.To.Terms}
	w.Decided, w.Late = false, nil
	w.ByMajority = g.SwitchesByMajority(s) && !w.Purge // a purge must reach every member's files
	g.Switch, g.CalledOff = &w, ""
}

// callOff ends a switch that has no seal. A move would begin it again and again, so that is given up too.
func (g *Group) callOff(why string) {
	if g.Move != nil && g.Switch.ChangesMembers() {
		back := *g.Move
		back.Back, g.Move = true, &back
	}
	g.Switch, g.CalledOff = nil, why
}

// reachEras is takeEras for the stage Reached. The leader that finishes a switch may not have seen its decision here, so
// it does not name the late members.
func (g *Group) reachEras(c Command) {
	w := g.Switch
	g.takeEras(c)
	if w != nil && w.To.ID == g.Era.ID && len(w.Late) > 0 {
		g.Founding = &service.Founding{Members: w.Members, Late: w.Late}
	}
}

func (g *Group) takeEras(c Command) {
	g.Eras = *c.Eras
	if g.SetEngineSettings(c.Spec.EngineSettings()); g.Era.Number > 0 {
		g.Founders = nil // of the first era
	}
}

// checkNoSwitch refuses a change of a group's replicas. The members of both eras are set when a switch begins.
func (g *Group) checkNoSwitch() error {
	if g.Switch != nil {
		return engine.ErrChangeInProgress.Because("group %q is switching its engine: wait for that, see 'diarchy group status %s'", g.Name, g.Name)
	}
	return nil
}
