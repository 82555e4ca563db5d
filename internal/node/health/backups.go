package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

const backupUnloadable = "backup-unloadable"

// backupProblems are those that a node has found while it took the scheduled backups.
func backupProblems(s *catalogue.State, a *Answer) (found []service.Problem) {
	// One failure may be a group's election. The cause is left to the log, because it may quote the machine of any group.
	if n := a.Info.BackupFailures; n > 1 && a.Reached {
		found = append(found, service.Problem{
			Name: "backups-fail", Severity: service.Warning, Node: a.Info.Name, Command: "diarchy backup list -c node.hcl",
			Text: fmt.Sprintf("the scheduled backup has failed %d times in a row: the log of node %s, or of an earlier leader of the "+
				"group system, says why", n, a.Info.Name),
		})
	}
	if a.Info.PruneFailures > 0 && a.Reached {
		found = append(found, service.Problem{
			Name: "backups-unpruned", Severity: service.Warning, Node: a.Info.Name, Command: "diarchy backup list -c node.hcl",
			Text: "old backups could not be deleted, so the backup destination grows: the log of node " + a.Info.Name +
				", or of an earlier leader of the group system, says why",
		})
	}
	if a.Info.TakenOver && a.Reached {
		found = append(found, service.Problem{
			Name: "taken-over", Severity: service.Critical, Command: "diarchy backup list -c node.hcl",
			Text: "the continuous backup shows a failover to the standby, which is unreachable: unless that was a " +
				"drill on clones, all writes that these nodes acknowledge will be lost. Keep clients away from them, and repair the link",
		})
	}
	for _, u := range a.Info.Unloadable {
		if !slices.ContainsFunc(s.Groups, func(g catalogue.Group) bool { return g.ID == u.ID }) {
			continue
		}
		found = append(found, service.Problem{
			Name: backupUnloadable, Severity: service.Warning, Groups: []string{u.Group}, Command: "diarchy backup list -c node.hcl",
			Text: fmt.Sprintf("the scheduled backup has failed its test load, and no backup is deleted until a new one passes: %s",
				cmp.Or(u.Why, "'diarchy backup inspect' says why")),
		})
	}
	return found
}

// unscheduledProblems names the nodes that may come to lead the system group, and would then take no backups. It does not wait
// for that: after a take-over, no node that answers could tell that backups are wanted.
func unscheduledProblems(s *catalogue.State, sv Survey) []service.Problem {
	var lacking []string
	wanted := false
	for _, n := range s.Nodes {
		info := sv[n.ID].Info
		wanted = wanted || info.HasBackups
		isSystem := func(g catalogue.Group) bool { return g.System && slices.Contains(g.Placed, n.ID) }
		if !info.HasBackups && info.Level > 0 && slices.ContainsFunc(s.Groups, isSystem) { // without a level, it has never answered
			lacking = append(lacking, n.Name)
		}
	}
	if !wanted || len(lacking) == 0 {
		return nil
	}
	slices.Sort(lacking)
	return []service.Problem{{
		Name: "backups-unscheduled", Severity: service.Warning, Command: "diarchy backup list -c node.hcl",
		Text: fmt.Sprintf("no backup is taken while %s leads the group system: give all nodes the same backup block", series(lacking, "or")),
	}}
}
