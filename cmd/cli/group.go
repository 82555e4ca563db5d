package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
)

func groupCommand(io stdio) *cobra.Command {
	cmd := parent(&cobra.Command{
		Use: "group", Short: "Inspect and manage groups (a group is one replicated state machine)",
		Example: "  diarchy group list\n  diarchy group status orders",
	})
	section(cmd, "Look at a group",
		groupListCommand(), groupStatusCommand(), groupPeersCommand(), groupStateCommand(), groupSelectCommand(),
		groupTailCommand(), groupEventsCommand(), groupCheckCommand())
	section(cmd, "Create and change a group",
		groupCreateCommand(), groupDestroyCommand(), groupUpgradeCommand(), groupRevertCommand(),
		groupEngineCommand(), groupQuotaCommand(), groupLimitsCommand(), groupShrinkCommand(), groupPurgeCommand(), groupOnCrashCommand())
	section(cmd, "Save its state and history", snapshotCommand(io), groupExportCommand())
	section(cmd, "Move replicas and leaders",
		changeCommand("add-learner", pb.ChangeOp_CHANGE_OP_ADD_LEARNER, "Add a non-voting replica (a learner) on a node"),
		changeCommand("promote", pb.ChangeOp_CHANGE_OP_PROMOTE, "Make a learner a voter, once it has caught up; on an engine without learners, add a voter"),
		changeCommand("demote", pb.ChangeOp_CHANGE_OP_DEMOTE, "Make a voter a learner"),
		changeCommand("remove", pb.ChangeOp_CHANGE_OP_REMOVE, "Remove a node's replica from the group"),
		groupReplaceCommand(), groupTransferCommand(), groupPlaceLeaderCommand(),
		groupTieCommand("tie", "Pin a group to its nodes, which excludes it from automatic moves", "is tied to its nodes"),
		groupTieCommand("untie", "Unpin a group, so that the cluster may move its replicas", "is not tied to its nodes"))
	section(cmd, "Repair a group, when 'diarchy status' says so",
		groupRebuildCommand(), groupAcceptCommand(), groupResolveCommand(), groupRecoverCommand())
	return targetFlags(cmd)
}

func groupListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the cluster's groups", Example: "  diarchy group list", Args: exactly(),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
			groups, err := t.Groups(ctx)
			if err != nil {
				return err
			}
			names := t.nodeNames(ctx)
			value, rows := make([]groupRow, 0, len(groups)), [][]string{}
			for _, g := range groups {
				r := groupRowOf(g, names)
				value = append(value, r)
				rows = append(rows, []string{r.Name, r.engineText(), r.Machine, fmt.Sprint(r.Replicas), r.Durability, orDash(strings.Join(r.Nodes, ","))})
			}
			return table(cmd, value, []string{"NAME", "ENGINE", "MACHINE", "REPLICAS", "DURABILITY", "NODES"}, rows)
		}),
	}
}

type groupRow struct {
	Name        string   `json:"name"`
	ID          string   `json:"id"`
	Engine      string   `json:"engine"`
	Machine     string   `json:"machine"`
	Replicas    int64    `json:"replicas"`
	Durability  string   `json:"durability"`
	Nodes       []string `json:"nodes"`
	Incarnation uint32   `json:"incarnation"`
	System      bool     `json:"system,omitempty"`
	Quota       int64    `json:"quota,omitempty"`
	OnCrash     string   `json:"on_crash,omitempty"`
	// Engine, Durability and Options are those of this era, also while SwitchingTo is set.
	Era         uint32                  `json:"era,omitempty"`
	Options     map[string]string       `json:"options,omitempty"`
	SwitchingTo *service.EngineSettings `json:"switching_to,omitempty"`
}

// engineText names the engine in a list.
func (r *groupRow) engineText() string {
	switch {
	case r.SwitchingTo != nil && r.SwitchingTo.Equal(service.EngineSettings{Engine: r.Engine, Durability: r.Durability, Options: r.Options}):
		return fmt.Sprintf("%s (beginning era %d)", r.Engine, r.Era+1)
	case r.SwitchingTo != nil:
		return r.Engine + " (switching to " + r.SwitchingTo.Engine + ")"
	case r.Era > 0:
		return fmt.Sprintf("%s (era %d)", r.Engine, r.Era)
	}
	return r.Engine
}

func groupRowOf(g *pb.GroupInfo, names func(string) string) groupRow {
	s := g.GetSpec()
	r := groupRow{
		Name: s.GetName(), ID: g.GetId(), Engine: s.GetEngine(), Machine: s.GetMachine(), Replicas: s.GetReplicas(),
		Durability: s.GetDurability(), Incarnation: g.GetIncarnation(), System: g.GetSystem(), Quota: s.GetQuota(), Nodes: []string{},
		Era: g.GetEra(), Options: s.GetOptions(), OnCrash: s.GetOnCrash(),
	}
	if w := g.GetSwitch(); w != nil {
		r.SwitchingTo = new(specpb.Settings(w.GetTo()))
	}
	for _, n := range g.GetPlaced() {
		r.Nodes = append(r.Nodes, names(n))
	}
	return r
}

// nodeNames returns a function that turns node ids into names. An unknown id stays as it is.
func (t *target) nodeNames(ctx context.Context) func(string) string {
	names := map[string]string{}
	if nodes, err := t.Nodes(ctx); err == nil {
		for _, n := range nodes {
			names[n.GetId()] = n.GetName()
		}
	}
	return func(id string) string { return cmp.Or(names[id], id) }
}

func groupStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status GROUP", Short: "Show a group's leader, term, replicas and problems",
		Example: "  diarchy group status orders\n  diarchy group status orders -o json", Args: exactly("GROUP"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			a, err := t.Group(args[0]).Status(ctx)
			if err != nil {
				return err
			}
			return printStatus(cmd, a, t.nodeNames(ctx))
		}),
	}
}

type statusRow struct {
	Group  groupRow `json:"group"`
	Leader string   `json:"leader"`
	Term   uint64   `json:"term"`
	// TermText is the term in the engine's own terminology, such as "view 3".
	TermText string `json:"term_text"`
	// RunsOn is ahead of Group from the seal of a switch until it is finished. Eras explains that in a sentence.
	RunsOn   service.EngineSettings `json:"runs_on"`
	Eras     string                 `json:"eras,omitempty"`
	Replicas []replicaRow           `json:"replicas"`
	Problems []string               `json:"problems"`
	// Health is nil in the status of one replica.
	Health *service.GroupHealth `json:"health,omitempty"`
	Usage  service.Usage        `json:"usage,omitzero"`
	States statesRow            `json:"states,omitzero"`

	Consumers []consumerRow `json:"consumers,omitempty"`
}

type replicaRow struct {
	Node      string `json:"node"`
	ID        string `json:"id"`
	Reachable bool   `json:"reachable"`
	Role      string `json:"role"`
	Suffrage  string `json:"suffrage"`
	Commit    uint64 `json:"commit"`
	Applied   uint64 `json:"applied"`
	Number    uint64 `json:"number"`
	Snapshot  uint64 `json:"snapshot"`
	// Lag is the number of entries behind the leader, or -1 if unknown.
	Lag int64 `json:"lag"`
	// Behind is the number of commands behind the most advanced replica, or -1 if unknown. Silence is for how
	// long the leader has not heard from a replica that cannot be reached.
	Behind    int64         `json:"commands_behind"`
	Silence   time.Duration `json:"silence,omitempty"`
	Machine   string        `json:"machine"`
	Restarts  int64         `json:"machine_restarts"`
	Details   machineRow    `json:"machine_details"`
	Problem   string        `json:"problem,omitempty"`
	Condition string        `json:"condition,omitempty"`
	CatchUp   time.Duration `json:"catch_up,omitempty"`
	// Capture says who holds the replica's capture slot.
	Capture service.CaptureStatus `json:"capture,omitzero"`
	// Skipped has the numbers of the commands that the group has skipped.
	Skipped []uint64 `json:"skipped,omitempty"`
}

func statusRowOf(a *pb.GroupStatusResponse, names func(string) string) statusRow {
	info, term := specpb.Eras(a.GetInfo()), engine.Term(a.GetTerm())
	s := statusRow{
		Group: groupRowOf(a.GetInfo(), names), Term: a.GetTerm(), TermText: info.TermText(term, termOf), RunsOn: info.SettingsAt(term),
		Eras: info.ErasText(a.GetSwitchProgress()), Replicas: []replicaRow{}, Problems: []string{},
	}
	if a.GetLeader() != "" {
		s.Leader = names(a.GetLeader())
	}
	s.Problems = append(s.Problems, a.GetProblems()...)
	s.Health, s.Usage, s.States = groupHealthOf(a.GetHealth()), groupUsage(a), statesRowOf(a)
	s.Consumers = consumerRows(a.GetConsumers())
	var progress []service.ReplicaStatus
	for _, r := range a.GetReplicas() {
		progress = append(progress, service.ReplicaStatus{Reachable: r.GetReachable(), Applied: engine.Position(r.GetApplied()), Number: r.GetNumber()})
	}
	for i, r := range a.GetReplicas() {
		problems := slices.DeleteFunc([]string{r.GetError(), r.GetWarning(), r.GetMachine().GetError()}, func(p string) bool { return p == "" })
		s.Replicas = append(s.Replicas, replicaRow{
			Node: cmp.Or(r.GetName(), names(r.GetNode())), ID: r.GetNode(), Reachable: r.GetReachable(), Role: r.GetRole(), Suffrage: r.GetSuffrage(),
			Commit: r.GetCommit(), Applied: r.GetApplied(), Number: r.GetNumber(), Snapshot: r.GetSnapshot(), Lag: r.GetLag(),
			Machine: r.GetMachine().GetState(), Restarts: r.GetMachine().GetRestarts(), Details: machineRowOf(r.GetMachine()),
			Skipped: r.GetSkipped(), Condition: r.GetCondition(), CatchUp: time.Duration(r.GetCatchUp()),
			Capture: service.CaptureStatus{For: r.GetCaptureFor(), Lasted: time.Duration(r.GetCaptureLasted())},
			Problem: strings.ReplaceAll(strings.Join(problems, "; "), "\n", "; "),
			Behind:  health.CommandsBehind(&progress[i], progress),
		})
		if !r.GetReachable() {
			s.Replicas[i].Silence = time.Duration(r.GetLagAge())
		}
	}
	slices.SortFunc(s.Replicas, func(a, b replicaRow) int { return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.ID, b.ID)) })
	return s
}

func groupHealthOf(m *pb.GroupHealth) *service.GroupHealth {
	if m == nil {
		return nil
	}
	h := &service.GroupHealth{
		Serves: m.GetServes(), Voters: int(m.GetVoters()), Working: int(m.GetWorking()), Wanted: int(m.GetWanted()),
		Survives: int(m.GetSurvives()), Problems: []service.Problem{},
		SurvivesZones: int(m.GetSurvivesZones()), NeedsZones: m.GetNeedsZones(), Tied: m.GetTied(),
	}
	for _, p := range m.GetProblems() {
		h.Problems = append(h.Problems, service.Problem{
			Name: p.GetName(), Severity: service.Severity(p.GetSeverity()), Node: p.GetNode(), Text: p.GetText(), Command: p.GetCommand(),
		})
	}
	return h
}

// leaderPlace describes the preferred node or zone of a group's leader; "" if the operator
// has set neither.
func leaderPlace(g *pb.GroupInfo, names func(string) string) string {
	switch {
	case g.GetLeaderNode() != "":
		return " (should be " + names(g.GetLeaderNode()) + ")"
	case g.GetLeaderZone() != "":
		return " (should be in zone " + g.GetLeaderZone() + ")"
	}
	return ""
}

func printStatus(cmd *cobra.Command, a *pb.GroupStatusResponse, names func(string) string) error {
	s := statusRowOf(a, names)
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), s)
		return nil
	}
	w := cmd.OutOrStdout()
	fmt.Fprintf(w, "%s: %s, engine %s, leader %s%s, %s%s\n",
		s.Group.Name, s.Group.Machine, s.RunsOn.Engine, orDash(s.Leader), leaderPlace(a.GetInfo(), names), s.TermText, inMemory(s.RunsOn.Durability))
	if s.Eras != "" {
		fmt.Fprintln(w, s.Eras)
	}
	if h := s.Health; h != nil && h.Serves {
		fmt.Fprintf(w, "voters that work: %s; failure tolerance: %s\n", votersText(*h), survivesText(*h))
	} else if h != nil {
		fmt.Fprintf(w, "voters that work: %s; the group takes no commands\n", votersText(*h))
	}
	if s.Health != nil && s.Health.Tied {
		fmt.Fprintln(w, "the group is pinned (tied) to its nodes")
	}
	if s.Group.OnCrash != "" {
		fmt.Fprintf(w, "the group %s\n", onCrashText(s.Group.OnCrash))
	}
	if u := s.Usage; u.Counted && u.Quota == 0 {
		fmt.Fprintf(w, "state: %s, no quota\n", health.DescribeUsage(u))
	} else if u.Counted {
		fmt.Fprintf(w, "state: %s\n", health.DescribeUsage(u))
	}
	fmt.Fprintln(w, s.States.text())
	rows := [][]string{}
	for _, r := range s.Replicas {
		role, number := r.Role, fmt.Sprint(r.Number)
		if !r.Reachable {
			role, number = "not reachable", "-"
		} else if role == "stopped" && r.Machine == "starting" && r.Problem == "" {
			role = "starting"
		}
		rows = append(rows, []string{r.Node, role, r.Suffrage, number, r.behindText(), r.conditionText(), orDash(s.short(r.Problem))})
	}
	if err := writeTable(w, []string{"NODE", "ROLE", "SUFFRAGE", "COMMAND", "BEHIND", "CONDITION", "PROBLEM"}, rows); err != nil {
		return err
	}
	if err := printMachines(w, s.Replicas); err != nil {
		return err
	}
	if len(s.Consumers) > 0 {
		fmt.Fprintln(w)
		if err := writeConsumers(w, s.Consumers); err != nil {
			return err
		}
	}
	var skipped []uint64
	for _, r := range s.Replicas {
		skipped = append(skipped, r.Skipped...)
	}
	slices.Sort(skipped)
	if skipped = slices.Compact(skipped); len(skipped) > 0 {
		fmt.Fprintf(w, "\n%s\n", skippedText(skipped))
	}
	s.printProblems(w)
	return nil
}

// behindText is in commands or in time, because log positions and entries differ between engines.
func (r *replicaRow) behindText() string {
	switch {
	case r.Behind >= 0:
		return english.Plural(int(r.Behind), "command", "")
	case r.Silence > 0:
		return "silent for " + age(r.Silence)
	}
	return "unknown"
}

func (r *replicaRow) conditionText() string {
	if r.Condition == string(service.Behind) && r.CatchUp > 0 {
		return "behind by " + age(r.CatchUp)
	}
	return orDash(r.Condition)
}

func (s *statusRow) printProblems(w io.Writer) {
	if s.Health == nil || len(s.Health.Problems) == 0 { // the status of one replica has only the texts
		for _, text := range s.Problems {
			fmt.Fprintf(w, "\nproblem: %s\n", display.Cell(text))
		}
		return
	}
	for _, p := range s.Health.Problems {
		fmt.Fprintf(w, "\nproblem: %s [%s]\n", display.Cell(p.Text), p.Name)
		if p.Command != "diarchy group status "+s.Group.Name && !strings.Contains(p.Text, p.Command) {
			fmt.Fprintf(w, "  $ %s\n", p.Command)
		}
	}
	fmt.Fprintf(w, "\n%s\n", problemHint(s.Health.Problems[0].Name))
}

// short shortens a replica's problem for the table, if the full text is printed below the
// table.
func (s *statusRow) short(problem string) string {
	const most = 60
	full := func(p string) bool { return strings.Contains(p, problem) }
	if begin := []rune(problem); len(begin) > most && slices.ContainsFunc(s.Problems, full) {
		return string(begin[:most]) + " …"
	}
	return problem
}

// inMemory returns a remark for groups with durability "memory", which do not survive a
// power cut.
func inMemory(durability string) string {
	if durability == "memory" {
		return ", in memory"
	}
	return ""
}

func groupPeersCommand() *cobra.Command {
	return &cobra.Command{
		Use: "peers GROUP", Short: "List a group's members", Example: "  diarchy group peers orders", Args: exactly("GROUP"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			a, err := t.Group(args[0]).Status(ctx)
			if err != nil {
				return err
			}
			return printPeers(cmd, a, t.nodeNames(ctx))
		}),
	}
}

func printPeers(cmd *cobra.Command, a *pb.GroupStatusResponse, names func(string) string) error {
	type member struct {
		Node     string `json:"node"`
		ID       string `json:"id"`
		Suffrage string `json:"suffrage"`
		Leader   bool   `json:"leader"`
	}
	value := struct {
		Membership uint64   `json:"membership"`
		Committed  bool     `json:"committed"`
		Members    []member `json:"members"`
	}{a.GetMembership().GetId(), a.GetMembership().GetCommitted(), []member{}}
	rows := [][]string{}
	for _, m := range a.GetMembership().GetMembers() {
		x := member{names(m.GetNode()), m.GetNode(), m.GetSuffrage(), m.GetNode() == a.GetLeader()}
		value.Members = append(value.Members, x)
		leads := "-"
		if x.Leader {
			leads = "leader"
		}
		rows = append(rows, []string{x.Node, x.Suffrage, leads, x.ID})
	}
	return table(cmd, value, []string{"NODE", "SUFFRAGE", "LEADER", "ID"}, rows)
}

func groupTailCommand() *cobra.Command {
	var from uint64
	var history string
	cmd := &cobra.Command{
		Use: "tail GROUP", Short: "Print committed commands as they arrive",
		Long: "Print the group's committed commands in order: number, time, and the command's bytes\nas a quoted string. Without --from it starts with the next command. If a node fails, the\n" +
			"tail continues on another one. With -o json each command has its history. To continue later,\n" +
			"give it with --history: the tail then fails if the group was restored or created again.",
		Example: "  diarchy group tail orders --from 1\n  diarchy group tail orders -o json", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			start := client.Token{Number: from}
			if history != "" {
				var err error
				if start.History, err = engine.ParseUUID(history); err != nil {
					return usagef("--history: %s", err)
				}
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				for e, err := range t.Group(args[0]).TailFrom(ctx, start) {
					if err != nil {
						return unlessInterrupted(ctx, err)
					}
					printEntry(cmd, e)
				}
				return nil
			})
		},
	}
	cmd.Flags().Uint64Var(&from, "from", 0, "number of the first command to print; 0 for the next one")
	cmd.Flags().StringVar(&history, "history", "", "id of the history that --from belongs to; default: the present one")
	return cmd
}

// unlessInterrupted returns nil if Ctrl-C caused the error.
func unlessInterrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func printEntry(cmd *cobra.Command, e client.Entry) {
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), map[string]any{"number": e.Number, "time": e.Time, "data": e.Data, "history": engine.UUID(e.History)})
		return
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%d\t%s\t%q\n", e.Number, e.Time.Format(time.RFC3339Nano), e.Data)
}
