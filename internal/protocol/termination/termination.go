// Package termination decides whether a server may be terminated, and its disk with it.
//
// It needs only the cluster's health. So a node's probe and the CLI share one rule. The package heeds
// reservations, and service.Service.ReserveTermination makes them.
package termination

import (
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// reasonsMax keeps the answer short in a cluster of many groups.
const reasonsMax = 10

// Obstacles returns the reasons why the server of a node, given by name or id, must not be terminated now.
//
// Groups without a replica on the node count too: the node may be the only place to which they can move a lost one.
func Obstacles(h service.ClusterHealth, node string) (why []string) {
	i := slices.IndexFunc(h.Nodes, func(n service.NodeHealth) bool { return n.Name == node || string(n.ID) == node })
	if i < 0 {
		return []string{Unlisted(node)}
	}
	n, sites := h.Nodes[i], sitesOf(h)
	if sites[n.Name] == "out" {
		why = append(why, "the node may have the last copy of writes that a failover has lost: export them, and drain it")
	}
	for _, other := range h.Nodes {
		if other.Draining && other.Replicas > 0 {
			why = append(why, "a node is being drained: "+other.Name)
		}
		if isReplaced := !other.Reachable && other.Replicas == 0; other.ReservedFor > 0 && other.Name != n.Name && !isReplaced {
			why = append(why, fmt.Sprintf("another termination is reserved: that of %s, for %s more", other.Name, other.ReservedFor.Round(time.Second)))
		}
	}
	for _, p := range h.Problems {
		if p.Severity == service.Critical && len(p.Groups) == 0 {
			why = append(why, "the cluster has a critical problem: "+p.Name)
		}
		if p.Name == "certificate-untrusted" && p.Node != n.Name && n.Replicas > 0 && n.Reachable {
			why = append(why, "a node does not trust every certificate: correct the CA file of "+p.Node+" first")
		}
		if p.Name == "certificate-expired" && len(n.NeededBy) > 0 {
			why = append(why, "a certificate has expired: renew that of "+p.Node+" first")
		}
	}
	for _, g := range h.Groups {
		if text := obstacleIn(g, n, sites); text != "" {
			why = append(why, "group "+g.Name+": "+text)
		}
	}
	if len(why) > reasonsMax {
		why = append(why[:reasonsMax], fmt.Sprintf("and %d more", len(why)-reasonsMax))
	}
	return why
}

// Unlisted returns the obstacle for a node that the cluster does not know.
func Unlisted(node string) string {
	return fmt.Sprintf("the cluster does not list the node: %q has not joined, or has been removed", node)
}

// sitesOf returns the site of each node, by name.
func sitesOf(h service.ClusterHealth) map[string]string {
	ofZone, ofNode := map[string]string{}, map[string]string{}
	for _, z := range h.Zones {
		ofZone[z.Name] = z.Site
	}
	ofZone[""] = ofZone[service.NoZone]
	for _, n := range h.Nodes {
		ofNode[n.Name] = ofZone[n.Zone]
	}
	return ofNode
}

// obstacleIn returns a group's first reason, or "". A probe shows what follows a colon only to those who may read the group.
func obstacleIn(g service.GroupSummary, n service.NodeHealth, sites map[string]string) string {
	var onStandby []string // the replicas that work there
	hasReplica := false
	for _, r := range g.Replicas {
		hasReplica = hasReplica || r.Name == n.Name
		switch works := r.Condition.Works(); {
		case !works && r.Suffrage == engine.Voter.String():
			return fmt.Sprintf("a voter does not work: %s (%s)", r.Name, r.Condition)
		case works && sites[r.Name] == "standby":
			onStandby = append(onStandby, r.Name)
		}
	}
	for _, p := range g.Health.Problems {
		switch {
		case p.NeedsEveryReplica():
			return "it has a critical problem: " + p.Name
		case p.Name == "moving":
			return "a move is under way: " + p.Text
		}
	}
	switch {
	case !g.Health.Serves:
		return "no leader has reported on it"
	case g.Switching:
		return "it is switching its engine"
	case hasReplica && g.FixedMembers:
		return "its engine could not replace the replica: switch the group to another engine"
	case hasReplica && len(g.Replicas) == 1:
		return "it would lose its last copy: drain the node"
	case slices.Contains(n.NeededBy, g.Name):
		return "it would lose its quorum: drain the node"
	case hasReplica && sites[n.Name] == "standby" && !slices.ContainsFunc(onStandby, func(name string) bool { return name != n.Name }):
		return "the standby would lose its last copy: wait for its other learners, or drain the node"
	}
	return ""
}
