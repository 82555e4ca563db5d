package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// withoutMachine is like zoned, for a group whose machine the programs of some nodes lack. They are given by their letters.
func withoutMachine(replicas int, zones, poor string) *catalogue.State {
	s := zoned(replicas, zones)
	s.Groups[0].Engine, s.Groups[0].Machine = "raft", "builtin:notes"
	for _, letter := range poor {
		s.Nodes[letter-'a'].Compiled = catalogue.NewCompiled([]string{"raft"}, []string{"kv"})
	}
	return s
}

func problemNamed(t *testing.T, s *catalogue.State, picture, name string) service.Problem {
	t.Helper()
	found := Group(s, &s.Groups[0], reports(picture)).Health.Problems
	i := slices.IndexFunc(found, named(name))
	if i < 0 {
		t.Fatalf("no %s in %+v", name, found)
	}
	return found[i]
}

func TestNoRebalancingIsAdvisedToNodesThatCannotRunTheGroup(t *testing.T) {
	if p := problemNamed(t, withoutMachine(3, "xxyzz", "d"), "Lff", needsZone); p.Command != rebalanceCommand {
		t.Errorf("with a node that can: %+v", p)
	}
	p := problemNamed(t, withoutMachine(3, "xxyzz", "de"), "Lff", needsZone)
	if p.Severity != service.Note || p.Command == rebalanceCommand || !strings.Contains(p.Text, `no machine "builtin:notes" on n4, n5`) {
		t.Errorf("with none: %+v", p)
	}
}

func TestAMachineThatItsNodeLacksHasAdvice(t *testing.T) {
	for poor, want := range map[string]string{"": "status g", "cd": "replace g n3 n5", "cde": "status g"} {
		p := problemNamed(t, withoutMachine(3, ".....", poor), "Lfm", nameOf(service.MachineDown))
		if p.Command != "diarchy group "+want || strings.Contains(p.Text, "a binary that has the state machine") != (poor != "") {
			t.Errorf("without the machine on %q: %+v", poor, p)
		}
	}
}

func TestAStandbyThatCannotRunAGroupSaysSo(t *testing.T) {
	for poor, want := range map[string]string{"": "automatically", "d": "automatically", "de": `node n4 has no machine "builtin:notes"`} {
		s := withoutMachine(1, "xxxyy", poor)
		s.Standby, s.Nodes[3].Site, s.Nodes[4].Site = []string{"y"}, catalogue.Standby, catalogue.Standby
		if p := problemNamed(t, s, "L", standbyIncomplete); !strings.Contains(p.Text, want) {
			t.Errorf("without the machine on %q: %+v", poor, p)
		}
	}
}

// Its nodes were drained, or have come back with another zone.
func TestAStandbyWithoutNodesIsIncomplete(t *testing.T) {
	s := withoutMachine(1, "xxxyy", "")
	s.Standby = []string{"z"}
	if p := problemNamed(t, s, "L", standbyIncomplete); p.Severity != service.Warning || !strings.Contains(p.Text, "no node in zone z") {
		t.Errorf("%+v", p)
	}
}
