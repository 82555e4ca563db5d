package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/service"
)

const backupUnloadable = "backup-unloadable"

// backupProblems are those that a node has found while it took the scheduled backups.
func backupProblems(s *catalogue.State, a *Answer) (found []service.Problem) {
	// One failure may be a group's election. The cause is left to the log, because it may quote the machine of any group.
	if n := a.Info.BackupFailures; n > 1 {
		found = append(found, service.Problem{
			Name: "backups-fail", Severity: service.Warning, Node: a.Info.Name, Command: "diarchy backup list -c node.hcl",
			Text: fmt.Sprintf("the scheduled backup has failed %d times in a row: the log of node %s says why", n, a.Info.Name),
		})
	}
	for _, u := range a.Info.Unloadable {
		if !slices.ContainsFunc(s.Groups, func(g catalogue.Group) bool { return g.ID == u.ID }) {
			continue
		}
		found = append(found, service.Problem{
			Name: backupUnloadable, Severity: service.Warning, Groups: []string{u.Group}, Command: "diarchy backup list -c node.hcl",
			Text: fmt.Sprintf("the scheduled backup cannot be loaded, and no backup is deleted until a new one can: %s",
				cmp.Or(u.Why, "'diarchy backup inspect' says why")),
		})
	}
	return found
}
