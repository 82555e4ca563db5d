package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func statusCommand(stdio) *cobra.Command {
	return targetFlags(&cobra.Command{
		Use: "status", Short: "Show the cluster's problems, nodes and groups",
		Long: "Show the whole cluster on one screen: its problems, each with the command that helps, then\n" +
			"its nodes, zones and groups. Long lists are cut short; -o json has everything. It needs no quorum.\n" +
			"Each problem has its name in brackets, and 'diarchy explain NAME' shows its runbook.\n\n" +
			"The exit code is 0 only if all is well. A note is about something that you may have chosen\n" +
			"or that is temporary, and does not count.",
		Example: "  diarchy status\n  diarchy status --addr n1.internal:7960,n2.internal:7960 -o json",
		Args:    exactly(),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
			h, err := t.clusterHealth(ctx)
			if err != nil {
				return err
			}
			if jsonOutput(cmd) {
				printJSON(cmd.OutOrStdout(), h)
			} else if err := printCluster(cmd.OutOrStdout(), h); err != nil {
				return err
			}
			if !h.Well {
				return &silent{errors.New("the cluster has problems")}
			}
			return nil
		}),
	})
}

// clusterHealth asks the target's node. If that cannot tell, it asks those at the other addresses.
func (t *target) clusterHealth(ctx context.Context) (service.ClusterHealth, error) {
	h, err := t.askHealth(ctx)
	if err == nil || len(t.addrs) == 1 || ctx.Err() != nil {
		return h, err
	}
	others, next := t.at(t.addrs[1:]...)
	if next != nil {
		return h, next
	}
	if next = others.reach(ctx); next == nil {
		h, next = others.clusterHealth(ctx)
	}
	_ = others.Close() // it has no sessions
	if next != nil {
		return h, inOneLine([]error{err, next})
	}
	return h, nil
}

func (t *target) askHealth(ctx context.Context) (h service.ClusterHealth, err error) {
	body, err := t.get(ctx, t.addr, "/v1/health")
	if err == nil {
		if err := json.Unmarshal(body, &h); err != nil {
			return h, fmt.Errorf("the answer of %s is damaged: %w", t.addr, err)
		}
		if h.Cluster != (engine.UUID{}) {
			return h, nil
		}
	}
	if self, e := t.Status(ctx); e == nil && self.GetNode().GetCluster() == "" {
		return h, fmt.Errorf("the node at %s has no cluster yet: %s; 'diarchy ready --wait' waits for it", t.addr, strings.Join(self.GetMissing(), "; "))
	}
	return h, fmt.Errorf("the node at %s cannot tell: %w", t.addr, cmp.Or(err, errors.New("it has only just joined a cluster; try again")))
}

// What fits on one screen.
const (
	problemsShown = 6
	groupsShown   = 10
	namesShown    = 3
)

func printCluster(w io.Writer, h service.ClusterHealth) error {
	verdict := "All is well"
	if !h.Well {
		verdict = countOf(len(slices.DeleteFunc(slices.Clone(h.Problems), isNote)), "problem")
	}
	fmt.Fprintf(w, "%s: %s, %s, feature level %d\n\n", verdict, countOf(len(h.Nodes), "node"), countOf(len(h.Groups), "group"), h.Level)
	printProblems(w, h.Problems)
	if err := printNodes(w, h.Nodes); err != nil {
		return err
	}
	fmt.Fprintln(w)
	if len(h.Zones) > 0 {
		if err := printZones(w, h.Zones); err != nil {
			return err
		}
		printSites(w, h)
		fmt.Fprintln(w)
	}
	return printGroups(w, h.Groups)
}

func isNote(p service.Problem) bool { return p.Severity == service.Note }

func printProblems(w io.Writer, problems []service.Problem) {
	for _, p := range problems[:min(len(problems), problemsShown)] {
		groups := ""
		if len(p.Groups) > 0 {
			groups = someOf(p.Groups) + ": "
		}
		fmt.Fprintf(w, "%-9s [%s] %s%s\n", p.Severity, p.Name, groups, oneLine(p.Text))
		if p.Command != "" {
			fmt.Fprintf(w, "%9s $ %s\n", "", p.Command)
		}
	}
	if more := len(problems) - problemsShown; more > 0 {
		fmt.Fprintf(w, "and %d more; 'diarchy status -o json' lists all\n", more)
	}
	if len(problems) > 0 {
		fmt.Fprintf(w, "%s\n\n", problemHint(problems[0].Name))
	}
}

// oneLine shortens a problem's text, which may quote a state machine at any length. It keeps the end, which has the advice.
func oneLine(text string) string {
	const first, last = 300, 450
	r := []rune(strings.Join(strings.Fields(text), " "))
	if len(r) > first+last {
		return string(r[:first]) + " … " + string(r[len(r)-last:])
	}
	return string(r)
}

func printNodes(w io.Writer, nodes []service.NodeHealth) error {
	var rows [][]string
	for _, n := range nodes {
		state, stop := "up", "yes"
		switch {
		case !n.Reachable:
			state, stop = "not reachable", "-"
		case len(n.NeededBy) > 0:
			stop = "no: needed by " + someOf(n.NeededBy)
		}
		if n.Draining {
			state += ", draining"
		}
		if n.ReservedFor > 0 {
			state += ", termination reserved for " + n.ReservedFor.Round(time.Second).String()
		}
		rows = append(rows, []string{n.Name, state, orDash(n.Zone), orDash(n.Version), fmt.Sprint(n.Replicas), fmt.Sprint(n.Leads), stop})
	}
	return writeTable(w, []string{"NODE", "STATE", "ZONE", "RELEASE", "REPLICAS", "LEADS", "CAN STOP NOW"}, rows)
}

func printZones(w io.Writer, zones []service.ZoneHealth) error {
	var rows [][]string
	for _, z := range zones {
		stop := "yes"
		switch {
		case z.Reachable == 0:
			stop = "-"
		case len(z.NeededBy) > 0:
			stop = "no: needed by " + someOf(z.NeededBy)
		}
		rows = append(rows, []string{zoneLabel(z), fmt.Sprintf("%d of %d", z.Reachable, z.Nodes), stop})
	}
	return writeTable(w, []string{"ZONE", "NODES UP", "CAN STOP NOW"}, rows)
}

// groupRanks orders groups by their worst problem; "" is for a group without one.
var groupRanks = []service.Severity{service.Critical, service.Warning, service.Note, ""}

func rankOf(g service.GroupSummary) int {
	var worst service.Severity
	if len(g.Health.Problems) > 0 {
		worst = g.Health.Problems[0].Severity
	}
	return slices.Index(groupRanks, worst)
}

// printGroups prints the worst groups first. If not all fit, it leaves out those without a problem.
func printGroups(w io.Writer, groups []service.GroupSummary) error {
	listed := slices.Clone(groups)
	if len(listed) > groupsShown {
		listed = slices.DeleteFunc(listed, func(g service.GroupSummary) bool { return len(g.Health.Problems) == 0 })
	}
	slices.SortStableFunc(listed, func(a, b service.GroupSummary) int { return cmp.Compare(rankOf(a), rankOf(b)) })
	var rows [][]string
	for _, g := range listed[:min(len(listed), groupsShown)] {
		var unfit []string
		for _, r := range g.Replicas {
			if r.Condition != service.Fit && r.Condition != service.Capturing {
				unfit = append(unfit, r.Name+" "+string(r.Condition))
			}
		}
		rows = append(rows, []string{g.Name, g.Engine, orDash(g.Leader), votersText(g.Health), survivesText(g.Health), orDash(strings.Join(unfit, ", "))})
	}
	if len(rows) > 0 {
		if err := writeTable(w, []string{"GROUP", "ENGINE", "LEADER", "HEALTHY VOTERS", "FAILURE TOLERANCE", "REPLICA PROBLEMS"}, rows); err != nil {
			return err
		}
	}
	if more := len(listed) - len(rows); more > 0 {
		fmt.Fprintf(w, "and %d more with problems\n", more)
	}
	if well := len(groups) - len(listed); well > 0 {
		fmt.Fprintf(w, "%s without a problem; 'diarchy group list' lists all\n", countOf(well, "group"))
	}
	return nil
}

// votersText says how many voters are healthy.
func votersText(h service.GroupHealth) string {
	if h.Voters < h.Wanted {
		return fmt.Sprintf("%d of %d (%d wanted)", h.Working, h.Voters, h.Wanted)
	}
	return fmt.Sprintf("%d of %d", h.Working, h.Voters)
}

// survivesText says how many more voters a group can lose, and which zones.
func survivesText(h service.GroupHealth) string {
	if !h.Serves {
		return "unavailable"
	}
	text := countOf(h.Survives, "voter")
	switch {
	case h.Survives == 0:
	case h.SurvivesZones > 0:
		text += ", or " + countOf(h.SurvivesZones, "zone")
	case len(h.NeedsZones) > 0:
		text += ", but not zone " + strings.Join(h.NeedsZones, " or ")
	}
	return text
}

// someOf lists the first few names, and counts the others.
func someOf(names []string) string {
	if more := len(names) - namesShown; more > 1 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namesShown], ", "), more)
	}
	return strings.Join(names, ", ")
}

// countOf has no thousands separators, like the numbers in the tables.
func countOf(n int, noun string) string {
	return fmt.Sprintf("%d %s", n, english.PluralWord(n, noun, ""))
}
