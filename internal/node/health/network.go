package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// networkProblems are those of a node that answers, although its network only half works or has failed lately.
func networkProblems(s *catalogue.State, n *catalogue.Node, sv Survey) (found []service.Problem) {
	if n.Former != "" || !sv[n.ID].Reached {
		return nil
	}
	add := func(severity service.Severity, name, text string) {
		text = "node " + n.Name + " " + text
		found = append(found, service.Problem{Name: name, Severity: severity, Node: n.Name, Text: text, Command: "diarchy members"})
	}
	if narrow := sv[n.ID].Info.Narrow; narrow != nil {
		add(service.Warning, "narrow-link", DescribeNarrow(s, narrow))
	}
	if names := namesOfMembers(s, sv[n.ID].Info.DyingLinks); len(names) > 0 {
		add(service.Warning, "connections-die", "keeps losing its connections with "+strings.Join(names, " and ")+
			", because their bytes do not arrive: check the firewalls and the MTU between these nodes")
	}
	if sv.gossipMisses(n.ID) {
		add(service.Warning, "gossip-blocked", "works, but gossip counts it as failed, so it gets no new replicas, and replace_after "+
			"would move its replicas away: open its gossip port for TCP and UDP, and give it the others' gossip key and label")
	}
	if texts := sv[n.ID].Info.NameProblems; len(texts) > 0 {
		add(service.Warning, "advertised-name", "cannot follow its advertised name: "+strings.Join(texts, ". "))
	}
	if text := sv.describeProbation(n.ID); text != "" {
		add(service.Note, "probation", text)
	}
	return found
}

// outdatedProblems names one of the nodes that others refuse because their release is too old, and counts all.
func outdatedProblems(sv Survey) []service.Problem {
	var texts []string
	for _, a := range sv {
		if a.Reached {
			texts = append(texts, a.Info.Outdated...)
		}
	}
	if len(texts) == 0 {
		return nil
	}
	slices.Sort(texts)
	text := texts[0]
	if n := len(slices.Compact(texts)); n > 1 {
		text += fmt.Sprintf(" (%d nodes are refused)", n)
	}
	return []service.Problem{{Name: "release-too-old", Severity: service.Warning, Text: text, Command: "diarchy explain release-too-old"}}
}

// secondClusterProblems returns a warning at most. A critical problem would stop rollouts and rebalancing, although this
// cluster's replicas are safe, and the other one may just have got a former member's address.
func secondClusterProblems(sv Survey) []service.Problem {
	const shownMax = 5
	var addrs []string
	for _, a := range sv {
		if a.Reached {
			addrs = append(addrs, a.Info.SecondCluster...)
		}
	}
	if len(addrs) == 0 {
		return nil
	}
	slices.Sort(addrs)
	addrs = slices.Compact(addrs)
	return []service.Problem{{
		Name: "second-cluster", Severity: service.Warning, Command: "diarchy members",
		Text: "a second cluster with this one's gossip key or join addresses runs at " + series(addrs[:min(len(addrs), shownMax)], "and") +
			": clients may write to either, so stop one, or separate them (see 'diarchy explain split-brain')",
	}}
}

// namesOfMembers returns the sorted names of those nodes that belong to the cluster.
func namesOfMembers(s *catalogue.State, nodes []engine.NodeID) (names []string) {
	for _, n := range s.Nodes {
		if n.Former == "" && slices.Contains(nodes, n.ID) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// gossipMisses reports whether most other nodes count a node as failed. A node that gossip does not reach says the
// same of all others, so one voice is not enough. A node whose replicas have all stopped may be leaving.
func (sv Survey) gossipMisses(node engine.NodeID) bool {
	works := len(sv[node].Reports) == 0
	for _, r := range sv[node].Reports {
		works = works || r.Status.Role != engine.RoleStopped.String()
	}
	voices, missing := 0, 0
	for id, a := range sv {
		if id == node || !a.Reached || a.Info.Unseen == nil {
			continue
		}
		voices++
		if slices.Contains(a.Info.Unseen, node) {
			missing++
		}
	}
	return works && 2*missing > voices
}
