package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

const rebalanceLong = `Move replicas so that every group survives the loss of as many zones as it can, and then so
that the nodes have equal numbers of replicas. The group system also grows to three voters,
and gets a replica in every zone. Votes that a group gave up for lack of nodes return. Groups
that are pinned to their nodes stay as they are, and so do those with a voter that does not work.

Up to four groups move at a time, and all keep serving. After an interruption or an error, run
the command again: it continues. It waits for as long as a move makes progress. If given,
--timeout limits each move instead.

With --auto on, the cluster automatically makes the moves that improve fault tolerance from now
on. It evens out the nodes only on command. A cluster that was founded at feature level 6 or
later begins with on, and an older one with off.`

func rebalanceCommand() *cobra.Command {
	var dryRun bool
	var auto string
	cmd := targetFlags(&cobra.Command{
		Use: "rebalance", Short: "Spread replicas over the zones, and evenly over the nodes", Long: rebalanceLong,
		Example: "  diarchy rebalance --dry-run\n  diarchy rebalance\n  diarchy rebalance --auto on",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !cmd.Flags().Changed("auto"):
				return follow(cmd, func(ctx context.Context, t *target) error { return rebalance(ctx, cmd, t, dryRun) })
			case auto != "on" && auto != "off":
				return usagef("--auto %q: expected on or off", auto)
			case dryRun:
				return usagef("--auto changes a setting, and has no --dry-run")
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				if err := t.SetAutoMoves(ctx, auto == "on"); err != nil {
					return err
				}
				return done(cmd, map[string]bool{"auto_moves": auto == "on"}, "automatic moves are %s", auto)
			})
		},
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "change nothing: show the moves, and the bytes that they copy")
	cmd.Flags().StringVar(&auto, "auto", "", "only turn automatic moves on or off")
	complete(cmd, "auto", "on", "off")
	return cmd
}

type rebalanceResult struct {
	DryRun    bool         `json:"dry_run"`
	AutoMoves bool         `json:"auto_moves"`
	Moves     []moveRow    `json:"moves"`
	Skipped   []skippedRow `json:"skipped"`
}

type moveRow struct {
	Group   string          `json:"group"`
	From    string          `json:"from,omitempty"`
	To      []string        `json:"to"`
	Purpose service.Purpose `json:"purpose"`
	// Bytes is -1 if it is not known.
	Bytes int64 `json:"bytes"`
}

type skippedRow struct {
	Group string `json:"group"`
	Why   string `json:"why"`
}

var purposes = map[service.Purpose]string{
	service.SpreadVoters:          "to survive the loss of more zones",
	service.AddSystemLearner:      "a learner, to grow to three voters",
	service.PromoteSystemLearners: "votes, to grow to three voters",
	service.RestoreVoters:         "to get back the votes that it gave up",
	service.CoverZone:             "a learner in a zone without the catalogue",
	service.EvenOut:               "to even out the nodes",
	service.AddStandbyLearner:     "a learner on the standby",
	service.VoteToActive:          "a vote for the active side",
	service.LeaveOut:              "its zone is out",
}

func (m moveRow) why() string { return cmp.Or(purposes[m.Purpose], string(m.Purpose)) }

func rebalance(ctx context.Context, cmd *cobra.Command, t *target, dryRun bool) error {
	result, w := rebalanceResult{DryRun: dryRun, Moves: []moveRow{}, Skipped: []skippedRow{}}, cmd.OutOrStdout()
	var last *pb.RebalanceResponse
	for !last.GetDone() {
		if err := t.stepWhileMoving(ctx, cmd, func(ctx context.Context) (err error) {
			last, err = t.Rebalance(ctx, dryRun)
			return err
		}); err != nil {
			return err
		}
		for i, m := range last.GetMoves() {
			row := moveRow{m.GetGroup(), m.GetFrom(), m.GetTo(), service.Purpose(m.GetPurpose()), m.GetBytes()}
			result.Moves = append(result.Moves, row)
			if left := int(last.GetLeft()) + len(last.GetMoves()) - i - 1; !dryRun && !jsonOutput(cmd) {
				way := strings.TrimPrefix(row.From+" to ", " ") + strings.Join(row.To, " and ")
				fmt.Fprintf(w, "%s: %s (%s); %d left\n", row.Group, way, row.why(), left)
			}
		}
	}
	result.AutoMoves = last.GetAutoMoves()
	for _, g := range last.GetSkipped() {
		result.Skipped = append(result.Skipped, skippedRow{g.GetGroup(), g.GetWhy()})
	}
	if jsonOutput(cmd) {
		printJSON(w, result)
		return nil
	}
	return result.print(w)
}

func (r *rebalanceResult) print(w io.Writer) error {
	var rows [][]string
	var bytes int64
	for _, m := range r.Moves {
		size := "unknown"
		if m.Bytes >= 0 {
			size, bytes = bytesText(m.Bytes), bytes+m.Bytes
		}
		rows = append(rows, []string{m.Group, orDash(m.From), strings.Join(m.To, ", "), size, m.why()})
	}
	about := "about"
	if slices.ContainsFunc(r.Moves, func(m moveRow) bool { return m.Bytes < 0 }) {
		about = "more than"
	}
	switch {
	case len(rows) == 0:
		fmt.Fprintln(w, "nothing to move")
	case r.DryRun:
		if err := writeTable(w, []string{"GROUP", "FROM", "TO", "COPIES", "WHY"}, rows); err != nil {
			return err
		}
		fmt.Fprintf(w, "%s would copy %s %s; nothing was changed\n", countOf(len(rows), "move"), about, bytesText(bytes))
	default:
		fmt.Fprintf(w, "%s made, which copied %s %s\n", countOf(len(rows), "move"), about, bytesText(bytes))
	}
	var whys []string
	groups := map[string][]string{}
	for _, g := range r.Skipped {
		if groups[g.Why] == nil {
			whys = append(whys, g.Why)
		}
		groups[g.Why] = append(groups[g.Why], g.Group)
	}
	for _, why := range whys {
		fmt.Fprintf(w, "left out: %s (%s)\n", someOf(groups[why]), oneLine(why))
	}
	if !r.AutoMoves {
		fmt.Fprintln(w, "automatic moves are off; 'diarchy rebalance --auto on' turns them on")
	}
	return nil
}

const tieLong = `A group that is pinned (tied) to its nodes is left out of automatic moves and of 'diarchy rebalance'.
A drain and replace_after still move its replicas.

A group becomes pinned when it is created with --node, when you change its voters with promote,
demote, remove or replace, and by 'diarchy group tie'. 'diarchy group untie' ends that.`

func groupTieCommand(verb, short, result string) *cobra.Command {
	tied := verb == "tie"
	return &cobra.Command{
		Use: verb + " GROUP", Short: short, Long: tieLong, Example: "  diarchy group " + verb + " orders", Args: exactly("GROUP"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			if err := t.Group(args[0]).SetTied(ctx, tied); err != nil {
				return err
			}
			return done(cmd, map[string]any{"group": args[0], "tied": tied}, "group %s %s", args[0], result)
		}),
	}
}
