package health

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestAccept(t *testing.T) {
	differs, noted := &service.Replay{Differs: 5}, &service.Replay{}
	machines := map[rune]service.MachineStatus{
		's': {State: "running"}, 'l': {State: "running"}, 'n': {State: "running", Replay: noted}, 'q': {State: "quarantined", Replay: noted},
		'w': {State: service.MachineRewritten, Replay: differs}, 'r': {State: "replaying"}, 'd': {State: "down"},
	}
	// Each letter is a member, and the first leads. "l" is a learner, and "-" cannot be reached.
	for members, want := range map[string]string{
		"w": "impose a", "www": "impose abc", "ww-": "impose ab", "wwl": "impose ab", "wq": "impose ab",
		"sww": "refuse", "nw": "refuse", "wwr": "refuse", "dww": "refuse",
		"sss": "", "snn": "bc", "snq": "b",
	} {
		var all []service.ReplicaStatus
		for i, c := range members {
			r := service.ReplicaStatus{Node: engine.NodeID(rune('a' + i)), Reachable: c != '-', Suffrage: "voter", Machine: machines[c]}
			if c == 'l' {
				r.Suffrage = "learner"
			} else if c == 'q' {
				r.Digests = &service.DigestReport{Standings: []service.Standing{{Node: r.Node, Differs: 1}}}
			}
			all = append(all, r)
		}
		got := ""
		a, err := Accept("g", "a", all)
		if err != nil {
			got = "refuse"
		} else if a.Imposes {
			got = "impose "
		}
		for _, id := range a.Reporting {
			got += string(id)
		}
		if got != want {
			t.Errorf("%s: %q, expected %q", members, got, want)
		}
	}
}
