package catalogue

import (
	"cmp"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// Program is a deployed build in the catalogue. Its slices are never modified.
type Program struct {
	service.Program
	// Changed is the number of the command that has last sent it, or made it stop running.
	Changed uint64 `json:"changed,omitempty"`
	// On are the nodes that can run it, until its group is created.
	On []engine.NodeID `json:"on,omitempty"`
}

// Program returns a group's program, or nil if it is not listed.
func (s *State) Program(group, machine string) *Program {
	for i := range s.Programs {
		if p := &s.Programs[i]; p.Group == group && p.Machine == machine {
			return p
		}
	}
	return nil
}

// ProgramsOf returns a group's programs, the oldest first.
func (s *State) ProgramsOf(group string) (own []Program) {
	for _, p := range s.Programs {
		if p.Group == group {
			own = append(own, p)
		}
	}
	return own
}

// CheckRoomFor returns an error if a program would exceed a limit.
func (s *State) CheckRoomFor(p service.Program) error {
	own, bytes := s.ProgramsOf(p.Group), p.Bytes
	for _, other := range own {
		bytes += other.Bytes
	}
	const until = "old ones go within an hour, if all replicas answer and the log has moved on: see docs/developing/deploying.md, \"At a limit\""
	switch {
	case s.Program(p.Group, p.Machine) != nil:
	case len(own) >= service.GroupProgramsMax || bytes > service.GroupProgramBytesMax:
		return engine.ErrTooLarge.Because("group %q may have %d programs with %d GiB together; %s", p.Group, service.GroupProgramsMax, service.GroupProgramBytesMax>>30, until)
	case len(s.Programs) >= service.ProgramsMax:
		return engine.ErrTooLarge.Because("the cluster has %d programs already, the most it takes; %s", service.ProgramsMax, until)
	}
	return nil
}

// programsCrowd is how many programs a group may have before it shortens its log for them.
const programsCrowd = 32

// Crowded returns the groups whose programs approach a limit. Their replicas keep as little log as they can, because a
// quiet group's log would otherwise reach back to its first program for ever.
func (s *State) Crowded() map[string]bool {
	crowded, count, bytes := map[string]bool{}, map[string]int{}, map[string]int64{}
	most := programsCrowd
	if len(s.Programs) > service.ProgramsMax/2 {
		most = ProgramsKept + 1
	}
	for _, p := range s.Programs {
		count[p.Group]++
		if bytes[p.Group] += p.Bytes; count[p.Group] > most || bytes[p.Group] > service.GroupProgramBytesMax/2 {
			crowded[p.Group] = true
		}
	}
	return crowded
}

// programBytesMax bounds the texts of one program.
const programBytesMax = 2 << 10

func (s *State) changePrograms(c Command) error {
	p := c.Program
	if p == nil || service.ValidName(p.Group) != nil || !service.IsDeployed(p.Machine) || p.Bytes < 0 || len(Command{Program: &Program{Program: p.Program}}.Encode()) > programBytesMax {
		return engine.ErrInvalid.Because("%s names no valid program", c.Op)
	}
	have, g := s.Program(p.Group, p.Machine), s.groupNamed(p.Group)
	if c.Op == OpDiscard {
		if have != nil && have.Changed == p.Changed && (g == nil || g.Machine != p.Machine) {
			s.Programs = slices.DeleteFunc(s.Programs, func(o Program) bool { return o.Group == p.Group && o.Machine == p.Machine })
		}
		return nil
	}
	if err := s.CheckRoomFor(p.Program); err != nil {
		return err
	}
	if have = s.list(p.Group, p.Machine); have.Sent == 0 {
		have.By, have.Sent = p.By, p.Sent
	}
	have.Systems, have.Bytes, have.Key, have.On = p.Systems, p.Bytes, p.Key, nil
	if g == nil {
		have.On = c.Nodes
	}
	return nil
}

// list returns a program, which it adds if necessary, and notes that it changes.
func (s *State) list(group, machine string) *Program {
	if s.Program(group, machine) == nil {
		s.Programs = append(s.Programs, Program{Program: service.Program{Group: group, Machine: machine}})
	}
	p := s.Program(group, machine)
	p.Changed = s.Number
	return p
}

func (s *State) deploys(machine string) bool {
	return s.FeatureLevel() >= level.Deploys && service.IsDeployed(machine)
}

// noteUpgrade is called before a group's machine changes. A program that was discarded at the last moment, or
// lost in a recovery, is listed again.
func (s *State) noteUpgrade(g *Group, c Command) {
	if s.deploys(g.Machine) {
		s.list(g.Name, g.Machine).Until = c.At
	}
	if s.deploys(c.Machine) {
		s.list(g.Name, c.Machine)
	}
}

// holders returns those candidates for a new group that have its program.
func (s *State) holders(spec service.GroupSpec, candidates []engine.NodeID) ([]engine.NodeID, error) {
	if !s.deploys(spec.Machine) {
		return candidates, nil
	}
	p := s.Program(spec.Name, spec.Machine)
	if p == nil {
		return nil, NotDeployed(spec.Name, spec.Machine)
	}
	need := spec.Replicas
	if len(spec.Nodes) > 0 {
		candidates, need = spec.Nodes, len(spec.Nodes)/2+1
	}
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(id engine.NodeID) bool { return !slices.Contains(p.On, id) })
	if len(candidates) < need {
		return nil, engine.ErrInvalid.Because("group %q needs %d nodes that can run %s, and has %d", spec.Name, need, spec.Machine, len(candidates))
	}
	return candidates, nil
}

// NotDeployed is the error for a program that the catalogue does not list for a group.
func NotDeployed(group, machine string) error {
	return engine.ErrInvalid.Because("%.200s is not among the programs of group %q: 'diarchy deploy' sends it, and 'diarchy backup restore' those of a backup", machine, group)
}

// ProgramsKept is how many programs that a group has run before its present one stay in any case.
const ProgramsKept = 5

// Superseded returns the programs that neither run nor belong to their group's recent history. One with Until may
// still be needed by a log.
func (s *State) Superseded() (old []Program) {
	all := slices.Clone(s.Programs)
	slices.SortStableFunc(all, func(a, b Program) int { return cmp.Compare(b.Until, a.Until) })
	runs, kept := map[string]string{}, map[string]int{}
	for i := range s.Groups {
		runs[s.Groups[i].Name] = s.Groups[i].Machine
	}
	for _, p := range all {
		switch {
		case runs[p.Group] == p.Machine:
		case p.Until != 0 && kept[p.Group] < ProgramsKept:
			kept[p.Group]++
		default:
			old = append(old, p)
		}
	}
	return old
}
