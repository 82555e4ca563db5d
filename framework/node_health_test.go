package framework

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
)

func TestMachineWithoutSnapshotsNamesTheNextStep(t *testing.T) {
	for why, want := range map[string]bool{"entries after 0 " + replica.NotCovered: true, "it ended while idle": false} {
		gs := &service.GroupStatus{Replicas: []service.ReplicaStatus{{
			Name: "n3", Reachable: true, Suffrage: "voter", Machine: service.MachineStatus{State: "down", Err: why},
		}}}
		gs.Name, gs.Placed = "g", []engine.NodeID{"a", "b", "c"}
		if p := new(catalogueView).problems(gs); strings.Contains(p[0], "'diarchy group rebuild g n3'") != want {
			t.Errorf("%s: %q", why, p)
		}
	}
}

func TestGroupInMemoryWithoutALeaderNamesTheWayBack(t *testing.T) {
	v := newCatalogueView(0, &catalogue.State{Nodes: []catalogue.Node{{ID: "a", Former: "n1"}}})
	for durability, want := range map[string]bool{"memory": true, "disk": false} {
		gs := &service.GroupStatus{Replicas: []service.ReplicaStatus{{Node: "a", Suffrage: "voter"}}}
		gs.Durability = durability
		if p := v.problems(gs); strings.Contains(strings.Join(p, " "), "save --stale") != want {
			t.Errorf("%s: %q", durability, p)
		}
	}
}

func TestLostReplicaThatIsOnlyPlacedOrOnlyAMemberNamesTheNextStep(t *testing.T) {
	for suffrage, placed := range map[string][]engine.NodeID{"none": {"a", "b"}, "voter": {"a"}} {
		gs := &service.GroupStatus{Replicas: []service.ReplicaStatus{{Node: "b", Name: "n2", Suffrage: suffrage}}}
		gs.Name, gs.Placed, gs.Membership.Members = "g", placed, []engine.Member{{ID: "a", Suffrage: engine.Voter}}
		if p := new(catalogueView).problems(gs); !strings.Contains(p[0], "'diarchy group remove g n2'") {
			t.Errorf("%q", p)
		}
	}
}

func TestOnlyReplicaNeedsNoComparison(t *testing.T) {
	var leader replicaReport
	leader.Status.Digests = &service.DigestReport{Standings: []service.Standing{{Node: "a", Silent: 85}}}
	for want, member := range []engine.NodeID{"a", "b"} {
		leader.Membership.Members = append(leader.Membership.Members, engine.Member{ID: member})
		if p := new(catalogueView).findings(leader, map[engine.NodeID]replicaReport{"a": leader}); len(p) != want {
			t.Errorf("with %d members: %q", want+1, p)
		}
	}
}
