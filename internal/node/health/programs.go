package health

import (
	"fmt"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// NeedsProgram reports whether a replica of a group may yet run a program that the group has left behind, or never
// ran. A replica that has not answered may need any. So may one that knows other upgrades than the catalogue.
func NeedsProgram(g *catalogue.Group, p catalogue.Program, reports Reports) bool {
	for _, id := range g.Placed {
		s := reports[id].Status
		m := s.Machine
		if !s.Reachable || m.Machine != g.Machine || m.UpgradedAt != g.UpgradedAt || m.Upgrade != nil {
			return true
		}
		if p.Until != 0 && (s.First <= p.Until || s.Snapshot < p.Until) { // it, or a replica that gets its log, could begin before the upgrade
			return true
		}
	}
	return false
}

func deployProblems(node string, d *service.DeployStatus) (found []service.Problem) {
	if d == nil {
		return nil
	}
	if d.SignersErr != "" {
		found = append(found, service.Problem{
			Name: "signers-unreadable", Severity: service.Warning, Node: node, Command: "diarchy validate --help",
			Text: fmt.Sprintf("node %s accepts no new builds, because its signers file cannot be used: %s", node, d.SignersErr),
		})
	}
	if d.SignersIgnored != "" {
		found = append(found, service.Problem{
			Name: "signers-line-ignored", Severity: service.Warning, Node: node, Command: "diarchy validate --help",
			Text: fmt.Sprintf("node %s ignores a line of its signers file: %s", node, d.SignersIgnored),
		})
	}
	for _, p := range d.Disallowed {
		build := strings.TrimPrefix(p.Machine, service.DeployedPrefix)
		found = append(found, service.Problem{
			Name: keyRemoved, Severity: service.Warning, Groups: []string{p.Group}, Command: "diarchy deploy --history --group " + p.Group,
			Text: fmt.Sprintf("it runs %s, whose key %s is no longer allowed, so new replicas cannot get it: deploy another build, or if you trust this one, "+
				"use 'diarchy deploy --sign-again'", build, p.Key),
		})
	}
	return found
}

const keyRemoved = "key-removed"
