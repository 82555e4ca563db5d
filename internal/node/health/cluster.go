package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// An Answer is what a node has reported of itself and of its replicas.
type Answer struct {
	Reached bool
	Info    service.NodeInfo
	Reports map[engine.UUID]Report
	// CatalogueIsNew is true for NewFor after a change of the catalogue. Only the node that asks sets it.
	CatalogueIsNew bool
}

// A Survey has the answers of the nodes that were asked.
type Survey map[engine.NodeID]Answer

// On returns the reports on one group.
func (sv Survey) On(group engine.UUID) Reports {
	out := Reports{}
	for node, a := range sv {
		if r, ok := a.Reports[group]; ok {
			out[node] = r
		}
	}
	return out
}

// withStarting is like On. A node that has answered without its replica is yet to start it, and gets a
// report that says so.
func (sv Survey) withStarting(s *catalogue.State, g *catalogue.Group) Reports {
	out, isNew := sv.On(g.ID), false
	for _, r := range out {
		isNew = isNew || r.New
	}
	if g.Created == s.Number { // perhaps no node has heard of the group yet
		for _, a := range sv {
			isNew = isNew || a.CatalogueIsNew
		}
	}
	for _, id := range g.Placed {
		if _, has := out[id]; !has && sv[id].Reached {
			out[id] = Report{New: isNew, Status: service.ReplicaStatus{Reachable: true, Role: engine.RoleStopped.String()}}
		}
	}
	return out
}

// Cluster judges all nodes and groups.
func Cluster(s *catalogue.State, sv Survey) service.ClusterHealth {
	out := service.ClusterHealth{Cluster: s.Cluster, Level: s.FeatureLevel(), Nodes: []service.NodeHealth{}, Groups: []service.GroupSummary{}}
	var problems []service.Problem
	var away []engine.NodeID
	nodes := map[engine.NodeID]*service.NodeHealth{}
	for i := range s.Nodes {
		n, a := &s.Nodes[i], sv[s.Nodes[i].ID]
		nodes[n.ID] = &service.NodeHealth{
			ID: n.ID, Name: n.Name, Zone: n.Zone, Version: cmp.Or(a.Info.Version, n.Version), Reachable: a.Reached, Draining: n.Draining, NeededBy: []string{},
		}
		problems = append(problems, nodeProblems(s, n, &a)...)
		problems = append(problems, backupProblems(s, &a)...)
		problems = append(problems, networkProblems(s, n, sv)...)
		out.BackupRecipients = append(out.BackupRecipients, a.Info.BackupRecipients...)
		if !a.Reached {
			away = append(away, n.ID)
		}
	}
	slices.Sort(out.BackupRecipients)
	out.BackupRecipients = slices.Compact(out.BackupRecipients)
	at := func(id engine.NodeID) *service.NodeHealth { return cmp.Or(nodes[id], new(service.NodeHealth)) }
	frozen := false // the catalogue cannot change
	for i := range s.Groups {
		g := &s.Groups[i]
		gs := Group(s, g, sv.withStarting(s, g), away...)
		needed := discountExpired(s, &gs, sv)
		frozen = frozen || g.System && !gs.Health.Serves
		out.Groups = append(out.Groups, summary(s, &gs))
		at(gs.Leader).Leads++
		for _, id := range g.Placed {
			at(id).Replicas++
		}
		for _, id := range needed {
			if n := at(id); n.Reachable {
				n.NeededBy = append(n.NeededBy, g.Name)
			}
		}
	}
	for i := range out.Groups {
		own := out.Groups[i].Health.Problems
		if frozen {
			postpone(own, needCatalogue, "the group system serves")
		}
		problems = append(problems, own...)
	}
	for _, n := range nodes {
		out.Nodes = append(out.Nodes, *n)
	}
	slices.SortFunc(out.Nodes, func(a, b service.NodeHealth) int { return cmp.Compare(a.Name, b.Name) })
	if out.AutoMoves = s.AutoMoves; HasZones(s) {
		out.Zones, problems = zonesOf(s, out.Nodes, out.Groups), append(problems, nodesWithoutZone(s)...)
	}
	out.Standby, out.LeaderZones = standbySummary(s, out.Groups), s.LeaderZones
	problems = slices.Concat(lostProblems(s, sv, out.Groups), outdatedProblems(sv), secondClusterProblems(sv), problems, trustProblems(s, sv), unscheduledProblems(s, sv),
		refusedBlockProblems(s, sv), outProblems(s))
	out.Problems = merge(problems, out.Groups)
	out.Well = len(out.Problems) == 0 || out.Problems[0].Severity == service.Note
	return out
}

func summary(s *catalogue.State, gs *service.GroupStatus) service.GroupSummary {
	runs := gs.SettingsAt(gs.Term)
	out := service.GroupSummary{
		ID: gs.ID, Name: gs.Name, Engine: runs.Engine, Machine: gs.Machine, Durability: runs.Durability, Leader: s.NameOf(gs.Leader), Health: gs.Health,
		Usage: UsageOf(gs), Switching: gs.Switch != nil, FixedMembers: (&catalogue.Group{GroupInfo: gs.GroupInfo}).HasFixedMembers(s),
	}
	for i := range gs.Replicas {
		r := &gs.Replicas[i]
		out.Number = max(out.Number, r.Number)
		out.Replicas = append(out.Replicas, service.ReplicaSummary{Name: r.Name, Suffrage: r.Suffrage, Condition: r.Condition})
	}
	slices.SortFunc(out.Replicas, func(a, b service.ReplicaSummary) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// nodeProblems have the same names as those that they cause in groups, so that merge lists them once.
func nodeProblems(s *catalogue.State, n *catalogue.Node, a *Answer) (found []service.Problem) {
	add := func(name, format string, args ...any) {
		text := "node " + n.Name + " " + fmt.Sprintf(format, args...)
		found = append(found, service.Problem{Name: name, Severity: service.Warning, Node: n.Name, Text: text, Command: "diarchy members"})
	}
	switch disk := a.Info.Disk; {
	case n.Former != "": // its groups say what to do
	case n.Site == catalogue.Out: // see outProblems
	case !a.Reached && !s.HasReplicas(n.ID):
		add(unreachable, "cannot be reached, and has no replicas: start it again, or remove it with 'diarchy node drain %s'", n.Name)
	case !a.Reached:
		add(unreachable, "cannot be reached: start it again, or repair the network")
	case disk.Hangs > 0:
		add(nameOf(service.DiskHangs), "has a disk that hangs: a write has not returned for %s; repair the disk", disk.Hangs.Round(time.Second))
	case disk.Sync >= SlowSync:
		add(nameOf(service.DiskSlow), "has a slow disk: a small write takes %s; find what else uses the disk", disk.Sync.Round(time.Millisecond))
	}
	for _, r := range a.Info.Short {
		if a.Reached {
			found = append(found, service.Problem{
				Name: "short-of-" + string(r.Resource), Severity: service.Warning, Node: n.Name, Text: DescribeShortage(n.Name, r),
				Command: roomCommand(s, n.Name),
			})
		}
	}
	if ahead := a.Info.ClockAhead; a.Reached && ahead != 0 {
		found = append(found, service.Problem{
			Name: "clock-wrong", Severity: service.Warning, Node: n.Name, Text: "node " + n.Name + " " + describeClock(ahead), Command: "timedatectl",
		})
	}
	if a.Reached {
		found = append(found, deployProblems(n.Name, a.Info.Deploy)...)
		found = append(found, certificateProblems(n.Name, a.certificate())...)
		found = append(found, secretProblems(n.Name, a.Info.Secrets, len(s.Access) > 0)...)
		found = append(found, copyProblems(n.Name, &a.Info)...)
		found = append(found, dataDirProblems(n.Name, &a.Info)...)
	}
	if lines := a.Info.DroppedLogLines; a.Reached && lines > 0 {
		add("log-drops", "has dropped %d log lines, because the program that reads its standard error hangs, is too slow or has ended: restart that program, or log less", lines)
		found[len(found)-1].Command = "diarchy explain log-drops"
	}
	if why := a.Info.SharedLogErr; a.Reached && why != "" && !strings.Contains(a.Info.DataDirErr, goneText) { // a restart is no advice then
		add("shared-log-fails", "cannot use its shared log, so each replica syncs its own: %s", why)
		found[len(found)-1].Command = "diarchy explain shared-log-fails"
	}
	if n.Draining {
		add("draining", "is being drained and gets no new replicas: if that was interrupted, repeat 'diarchy node drain %s', or end it with --cancel", n.Name)
	}
	return found
}

// refusedBlockProblems names the groups that a node's configuration asks for, and that the cluster still lacks.
func refusedBlockProblems(s *catalogue.State, sv Survey) []service.Problem {
	var names []string
	for _, a := range sv {
		if a.Reached {
			names = append(names, a.Info.RefusedGroups...)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return slices.ContainsFunc(s.Groups, func(g catalogue.Group) bool { return g.Name == name })
	})
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return []service.Problem{{
		Name: "group-block-refused", Severity: service.Warning, Command: "diarchy explain group-block-refused",
		Text: "the configuration has a group block for " + series(slices.Compact(names), "and") + ", but no such group was created, " +
			"because it would get a destroyed group's access rules: change those rules, set inherit_access, or delete the block; then restart the nodes",
	}}
}

// ofOneMachine are the problems that quote a group's machine. Their text is not true of another group.
var ofOneMachine = []string{"notice-failed", "overloaded", "skipped", "snapshots-fail", "timers-fail", backupUnloadable, keyRemoved, libraryUnsafe}

// merge makes one problem of all with the same cause, and puts the worst first.
func merge(all []service.Problem, groups []service.GroupSummary) []service.Problem {
	type kind struct{ name, node, text string }
	hasFixedMembers := map[string]bool{}
	for i := range groups {
		hasFixedMembers[groups[i].Name] = groups[i].FixedMembers
	}
	out, index, covered, risks := []service.Problem{}, map[kind]int{}, map[kind]bool{}, map[int]int{}
	for _, p := range limitDetails(all) {
		k := kind{name: p.Name, node: p.Node}
		if slices.Contains(ofOneMachine, p.Name) || slices.Contains(ofPlacement, p.Name) || hasDetails(&p) {
			k.text = p.Text // it names the group, or its zones
		}
		if len(p.Groups) == 1 && hasFixedMembers[p.Groups[0]] {
			k.text = p.Text // other groups need other advice
		}
		for _, s := range p.Covers {
			if covered[kind{name: s.Name, node: s.Node}] = true; p.Node == "" && s.Node != "" {
				k.text = p.Text // it names the nodes, and another group may lack others
			}
		}
		i, seen := index[k]
		if !seen {
			i, index[k], out = len(out), len(out), append(out, p)
			out[i].Groups, out[i].Covers = nil, nil
		}
		// Count the groups at risk, unless the text is that of one of them.
		if slices.Contains(p.Covers, atRisk) && seen && (risks[i] > 0 || !slices.Contains(out[i].Covers, atRisk)) {
			risks[i]++
		}
		if len(p.Groups) != 1 || !slices.Contains(out[i].Groups, p.Groups[0]) { // a group may have it for several nodes or consumers
			out[i].Groups = append(out[i].Groups, p.Groups...)
		}
		for _, s := range p.Covers {
			if !slices.Contains(out[i].Covers, s) {
				out[i].Covers = append(out[i].Covers, s)
			}
		}
	}
	for i, count := range risks {
		out[i].Text += ". Until then, one more loss stops " + someOfThese(count, len(out[i].Groups))
	}
	out = slices.DeleteFunc(out, func(p service.Problem) bool { return len(p.Groups) == 0 && covered[kind{name: p.Name, node: p.Node}] })
	slices.SortStableFunc(out, worstFirst)
	return out
}

func someOfThese(groups, of int) string {
	switch {
	case groups < of:
		return fmt.Sprintf("%d of these groups", groups)
	case groups == 1:
		return "this group"
	}
	return "these groups"
}
