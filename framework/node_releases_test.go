package framework

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// TestNodesNeededWhileAReplicaIsBehind: while one of three replicas is behind, the group needs the
// nodes of the other two for a quorum. Only the leader's report shows how far a replica is behind.
// Without a leader, all nodes count as needed.
func TestNodesNeededWhileAReplicaIsBehind(t *testing.T) {
	running := service.MachineStatus{State: "running"}
	voters := engine.Membership{ID: 1, Members: []engine.Member{{ID: "a", Suffrage: engine.Voter}, {ID: "b", Suffrage: engine.Voter}, {ID: "c", Suffrage: engine.Voter}}}
	reports := func(c engine.Position, role engine.Role) map[engine.NodeID]replicaReport {
		return map[engine.NodeID]replicaReport{
			"a": {Membership: voters, Status: service.ReplicaStatus{Node: "a", Role: role.String(), Last: 50_000, Machine: running},
				Peers: []engine.PeerProgress{{Node: "b", Match: 50_000}, {Node: "c", Match: c}}},
			"b": {Status: service.ReplicaStatus{Node: "b", Machine: running}},
			"c": {Status: service.ReplicaStatus{Node: "c", Machine: running}},
		}
	}
	v := newViews().get()
	for _, x := range []struct {
		name string
		c    engine.Position
		role engine.Role
		want []engine.NodeID
	}{
		{"all are up to date", 50_000, engine.RoleLeader, nil},
		{"c is behind", 100, engine.RoleLeader, []engine.NodeID{"a", "b"}},
		{"there is no leader", 50_000, engine.RoleFollower, []engine.NodeID{"a", "b", "c"}},
	} {
		if got := v.neededBy(&catalogue.Group{}, reports(x.c, x.role)); !slices.Equal(got, x.want) {
			t.Errorf("%s: %v are needed, expected %v", x.name, got, x.want)
		}
	}
}
