package catalogue

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// CompiledBytesMax limits the names in one Compiled, all together. So they fit into the catalogue for every node.
const CompiledBytesMax = 4096

// Compiled names what is compiled into a node's program. The nodes of one cluster may run different programs.
type Compiled struct {
	// Engines is sorted. A node that names none has raft and vsr.
	Engines []string `json:"engines,omitempty"`
	// Builtins is sorted, and has the NAME of each builtin:NAME. A node that names none may get a group with any machine.
	Builtins []string `json:"builtins,omitempty"`
	// Partial has those of Engines that have restrictions, from level.PartialEngines on.
	Partial map[string]Restrictions `json:"partial,omitempty"`
}

// NewCompiled returns nil for names that the catalogue cannot store.
func NewCompiled(engines, builtins []string) *Compiled {
	c := &Compiled{Engines: slices.Sorted(slices.Values(engines)), Builtins: slices.Sorted(slices.Values(builtins))}
	if !c.fits() {
		return nil
	}
	return c
}

func (c *Compiled) fits() bool {
	for name := range c.Partial {
		if !slices.Contains(c.Engines, name) {
			return false
		}
	}
	all := strings.Join(slices.Concat(c.Engines, c.Builtins), " ")
	return len(all) <= CompiledBytesMax && utf8.ValidString(all)
}

// Equal accepts nil on both sides.
func (c *Compiled) Equal(other *Compiled) bool {
	if c == nil || other == nil {
		return c == other
	}
	return slices.Equal(c.Engines, other.Engines) && slices.Equal(c.Builtins, other.Builtins) && maps.Equal(c.Partial, other.Partial)
}

// Lacks returns what a replica of a group needs and the program does not have, such as `engine "paxos"`, or "". Plugins
// and deployed programs are no part of a node's program, and never lack.
func (c *Compiled) Lacks(g service.GroupSpec) string {
	engines := c.Engines
	if len(engines) == 0 {
		engines = []string{"raft", "vsr"}
	}
	name, builtin := strings.CutPrefix(g.Machine, "builtin:")
	switch {
	case !slices.Contains(engines, g.Engine):
		return fmt.Sprintf("engine %q", g.Engine)
	case builtin && g.Machine != MachineName && len(c.Builtins) > 0 && !slices.Contains(c.Builtins, name):
		return fmt.Sprintf("machine %q", g.Machine)
	}
	return ""
}

// Lacks is Compiled.Lacks for a node. It has two sources, and a node has only what neither denies. One is the node's entry,
// from level.Compiled on. The other is the node's last report, if there is any: it has only the engines, but at any
// level, and before a restarted node has registered again.
func (s *State) Lacks(id engine.NodeID, reported service.NodeInfo, g service.GroupSpec) string {
	if what := s.KnownToLack(id, g); what != "" {
		return what
	}
	if n := s.Node(id); n != nil && n.Compiled != nil && len(reported.Engines) == 0 {
		return ""
	}
	return (&Compiled{Engines: reported.Engines}).Lacks(g)
}

// KnownToLack is Lacks by the catalogue alone, which does not know of every node.
func (s *State) KnownToLack(id engine.NodeID, g service.GroupSpec) string {
	if n := s.Node(id); n != nil && n.Compiled != nil {
		return n.Compiled.Lacks(g)
	}
	return ""
}

// checkAbleToVote returns an error if too few of some nodes can run a group for all its votes to go there.
func (s *State) checkAbleToVote(g *Group, places []engine.NodeID) error {
	var lacks []string
	for _, id := range places {
		if what := s.KnownToLack(id, g.GroupSpec); what != "" {
			lacks = append(lacks, fmt.Sprintf("node %s has no %s", s.NameOf(id), what))
		}
	}
	voters, able := len(g.Voters()), len(places)-len(lacks)
	if len(lacks) == 0 || voters <= able {
		return nil
	}
	return engine.ErrConflict.Because("nothing was changed, because group %q has %d voters, and only %d of the nodes that would vote "+
		"can run it: %s; start more of them with a program that has it", g.Name, voters, able, slices.Min(lacks))
}

// DescribeLacks says which free nodes are known to lack what a group needs, in parentheses after a space, or returns "".
func (s *State) DescribeLacks(g *Group) string {
	var names []string
	what := ""
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if lacks := s.KnownToLack(n.ID, g.GroupSpec); lacks != "" && n.IsFree() && !slices.Contains(g.Placed, n.ID) {
			if what == "" {
				what = lacks
			}
			if lacks == what {
				names = append(names, n.Name)
			}
		}
	}
	if what == "" {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf(" (there is no %s on %s)", what, strings.Join(names, ", "))
}
