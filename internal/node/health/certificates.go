package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// certificate returns the zero value for a node that has no TLS or has not answered.
func (a Answer) certificate() service.CertificateInfo {
	if s := a.Info.Secrets; s != nil && s.Certificate != nil {
		return *s.Certificate
	}
	return service.CertificateInfo{}
}

func certificateProblems(node string, c service.CertificateInfo) (found []service.Problem) {
	add := func(name, format string, args ...any) {
		found = append(found, service.Problem{
			Name: name, Severity: service.Warning, Node: node, Text: fmt.Sprintf(format, args...), Command: "diarchy tls status",
		})
	}
	ends := "is valid until " + c.Expires.UTC().Format(time.RFC3339) + ", and its CA until " + c.AuthorityExpires.UTC().Format(time.RFC3339)
	switch {
	case c.Expired:
		add("certificate-expired", "the certificate of node %s or its CA has expired, so new connections with the node fail: "+
			"renew it before you restart any node (the certificate %s)", node, ends)
	case c.RenewalDue:
		add("certificate-expires", "the certificate of node %s or its CA expires soon: renew it (the certificate %s)", node, ends)
	}
	if c.ReloadErr != "" {
		add("certificate-not-loaded", "node %s cannot load its changed TLS files, so it keeps the previous certificate and could not restart: %s", node, c.ReloadErr)
	}
	return found
}

// secretProblems finds a node that lacks a token or a key which its cluster uses, or whose token file is unusable.
func secretProblems(node string, s *service.NodeSecrets, hasRules bool) (found []service.Problem) {
	if s == nil {
		return nil
	}
	if s.LacksToken && hasRules {
		found = append(found, service.Problem{Name: "token-missing", Severity: service.Warning, Node: node, Command: "diarchy explain token-missing",
			Text: "node " + node + " serves no clients, because the cluster has access rules and the node has no token: set client.token_file, and restart it"})
	}
	if s.TokenFileErr != "" {
		found = append(found, service.Problem{Name: "token-file", Severity: service.Warning, Node: node, Command: "diarchy explain token-file",
			Text: "node " + node + " cannot use a token file, and may not start again with it: " + s.TokenFileErr})
	}
	if len(s.GossipKeys) > 1 && slices.Contains(s.GossipKeys, "plain") {
		found = append(found, service.Problem{Name: "gossip-unencrypted", Severity: service.Warning, Node: node, Command: "diarchy keyring",
			Text: "node " + node + " has a gossip key, but still gossips without encryption too: when every node has the key, remove the line \"plain\" from its file"})
	}
	return found
}

// trustProblems finds the nodes that a change of the CA has left out. Their open connections hide that until a restart.
func trustProblems(s *catalogue.State, sv Survey) (found []service.Problem) {
	for _, n := range s.Nodes {
		trusted := sv[n.ID].certificate().Trusted
		if len(trusted) == 0 {
			continue
		}
		for _, other := range s.Nodes {
			if authority := sv[other.ID].certificate().Authority; authority != "" && !slices.Contains(trusted, authority) {
				found = append(found, service.Problem{Name: "certificate-untrusted", Severity: service.Warning, Node: n.Name, Command: "diarchy tls status",
					Text: fmt.Sprintf("the CA file of node %s lacks the CA %s, which has signed the certificate of node %s: add it before you restart any node", n.Name, authority, other.Name)})
				break
			}
		}
	}
	return found
}

// discountExpired corrects which losses a group survives, and returns the nodes that it needs. A voter with an expired
// certificate works over the connections that it has. But it cannot connect to a new leader or to a restarted node.
func discountExpired(s *catalogue.State, gs *service.GroupStatus, sv Survey) (needed []engine.NodeID) {
	var expired []engine.NodeID
	h, valid := &gs.Health, Spread{}
	for i := range gs.Replicas {
		switch r := &gs.Replicas[i]; {
		case !isVoter(r) || !r.Condition.Works():
		case sv[r.Node].certificate().Expired:
			expired = append(expired, r.Node)
		default:
			valid[ZoneOf(s, r.Node)]++
		}
	}
	if len(expired) == 0 || !h.Serves {
		return NeededBy(gs)
	}
	setSurvival(s, h, valid)
	if h.Working-len(expired) < quorum(h.Voters) {
		return NeededBy(gs)
	}
	return slices.DeleteFunc(NeededBy(gs), func(id engine.NodeID) bool { return slices.Contains(expired, id) })
}
