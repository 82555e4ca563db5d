package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

func standbyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "standby", SuggestFor: []string{"failover", "switchover"},
		Short:   "Manage a standby site for disaster recovery: switchover and failover",
		Example: "  diarchy standby set west-a,west-b,west-c\n  diarchy standby switch --to west-a\n  diarchy standby take-over --dry-run",
	}
	parent(cmd, standbySetCommand(), standbyClearCommand(), standbySwitchCommand(), standbyTakeOverCommand())
	return targetFlags(cmd)
}

const standbySetLong = `Make some zones the cluster's standby. They get no votes, and give up those that they have.
Every group gets as many learners there as it has voters, as far as the nodes allow. The cluster
does that automatically, and 'diarchy status' shows how far it is.

After a failover, this makes the old site the standby, once all its nodes answer. They get new
replicas, and keep their old ones for 'diarchy group export --data-dir'.`

const keepTiedUsage = "continue although groups that are pinned to their nodes keep their votes on the standby"

func standbySetCommand() *cobra.Command {
	var keepTied bool
	cmd := &cobra.Command{
		Use: "set ZONES", Short: "Make some zones the standby", Long: standbySetLong,
		Example: "  diarchy standby set west-a,west-b,west-c", Args: exactly("ZONES"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			zones := strings.Split(args[0], ",")
			if err := t.SetStandby(ctx, zones, keepTied); err != nil {
				return err
			}
			return done(cmd, map[string]any{"standby": zones}, "the standby is %s; 'diarchy status' shows when it is complete", args[0])
		}),
	}
	cmd.Flags().BoolVar(&keepTied, "keep-tied", false, keepTiedUsage)
	return cmd
}

func standbyClearCommand() *cobra.Command {
	return &cobra.Command{
		Use: "clear", Short: "Stop keeping a standby site",
		Long:    "Make the standby's zones ordinary zones again, which may get votes. Their learners stay.",
		Example: "  diarchy standby clear", Args: exactly(),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
			if err := t.SetStandby(ctx, nil, false); err != nil {
				return err
			}
			return done(cmd, map[string]any{"standby": []string{}}, "the cluster has no standby")
		}),
	}
}

const standbySwitchLong = `Swap the two sites: the standby gets the votes, and the other zones become the standby.
Nothing is lost, and all groups keep serving. Groups that are pinned to their nodes are named
first, and nothing changes until you run 'group untie' or give --keep-tied. Nor does anything change
if the standby cannot run a group.

--to names the site that should vote, by any of its zones. The command is then idempotent, and
can reverse a switchover that is under way. Without --to, a repeat after the end switches back.

The command waits until all votes have moved. If it is interrupted, the cluster goes on by
itself, and a repeat before the end only waits. --timeout limits the time without progress,
to a minute at least.`

func standbySwitchCommand() *cobra.Command {
	var to []string
	var keepTied bool
	cmd := &cobra.Command{
		Use: "switch", SuggestFor: []string{"switchover"},
		Short: "Switch over to the standby site, without data loss (planned switchover)", Long: standbySwitchLong,
		Example: "  diarchy standby switch --to west-a", Args: exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(to) == 0 && cmd.Flags().Changed("to") { // most likely an unset variable
				return usagef("--to is empty: name a zone of the site that should vote")
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				zones, underWay, err := beginSiteSwitch(ctx, t, to, keepTied)
				if err == nil && underWay {
					err = awaitSiteSwitch(ctx, cmd, t, zones)
				}
				if err != nil {
					return err
				}
				outcome := "switched"
				if !underWay {
					outcome = "that site is already active"
				}
				return done(cmd, map[string]any{"standby": zones}, "%s: the standby is %s", outcome, strings.Join(zones, ","))
			})
		},
	}
	cmd.Flags().BoolVar(&keepTied, "keep-tied", false, keepTiedUsage)
	cmd.Flags().StringSliceVar(&to, "to", nil, "one or more zones of the site that should vote")
	return cmd
}

// beginSiteSwitch returns the new standby. It names the zones, so two operators at once make one switch.
func beginSiteSwitch(ctx context.Context, t *target, to []string, keepTied bool) (zones []string, underWay bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	h, err := t.clusterHealth(ctx)
	switch {
	case err != nil:
		return nil, false, err
	case h.Standby == nil:
		return nil, false, fmt.Errorf("the cluster has no standby: see 'diarchy standby set --help'")
	}
	if needed, err := needsSiteSwitch(h, to); !needed {
		return h.Standby.Zones, h.Standby.Moving > 0, err
	}
	for _, z := range h.Zones {
		if z.Site == "" && z.Name != service.NoZone {
			zones = append(zones, z.Name)
		}
	}
	if len(zones) == 0 {
		return nil, false, fmt.Errorf("the nodes that vote have no zone: set 'zone', and restart them")
	}
	return zones, true, t.SetStandby(ctx, zones, keepTied)
}

// needsSiteSwitch reports whether the sites must exchange their roles, for the zones "to" to vote. Without zones they
// must, unless they are doing so.
func needsSiteSwitch(h service.ClusterHealth, to []string) (bool, error) {
	if len(to) == 0 {
		return h.Standby.Moving == 0, nil
	}
	var onStandby, onActive bool
	for _, zone := range to {
		switch {
		case slices.Contains(h.Standby.Zones, zone):
			onStandby = true
		case slices.ContainsFunc(h.Zones, func(z service.ZoneHealth) bool { return z.Name == zone && z.Site == "" }):
			onActive = true
		default:
			return false, usagef("--to: neither site has the zone %q; 'diarchy status' lists the zones", zone)
		}
	}
	if onStandby && onActive {
		return false, usagef("--to has zones of both sites: the standby is %s", strings.Join(h.Standby.Zones, ","))
	}
	return onStandby, nil
}

func awaitSiteSwitch(ctx context.Context, cmd *cobra.Command, t *target, zones []string) error {
	const goesOn = "the cluster goes on with the switch by itself: see 'diarchy status'"
	left, isOther := -1, false
	var failure error
	// Each group's votes move one by one, so a move may also be progress that the count does not show.
	w := wait{patience: max(t.timeout, time.Minute), out: stagesTo(cmd), look: func(ctx context.Context) sight {
		ctx, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		var h service.ClusterHealth
		h, failure = t.clusterHealth(ctx)
		// With other zones, this node has yet to hear of the switch, or somebody has turned back.
		isOther = failure == nil && (h.Standby == nil || !slices.Equal(h.Standby.Zones, zones))
		if failure != nil || isOther || h.Standby.Moving == left {
			return sight{lacks: "no group has finished its switch", stage: problemsNamed(h, "move-waits")}
		}
		if left = h.Standby.Moving; left > 0 && !jsonOutput(cmd) {
			fmt.Fprintf(cmd.OutOrStdout(), "%s left\n", countOf(left, "group"))
		}
		return sight{}
	}}
	switch err := w.until(ctx, func() bool { return left == 0 || failure != nil || isOther && left > 0 }); {
	case left == 0:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("interrupted; %s", goesOn)
	case isOther:
		return fmt.Errorf("another command has changed the standby meanwhile, so this switch will not finish: see 'diarchy status'")
	default:
		return fmt.Errorf("%w; %s", cmp.Or(failure, err), goesOn)
	}
}

const standbyTakeOverLong = `Fail over to the standby when the active site is lost (failover). Give the command to a running node
of the standby. It needs a majority of the standby's nodes, and no voter of the active site may
answer any of them.

Every group is recovered from its learners, and begins a new history. Commands that only the
active site has are lost: --dry-run shows each group's last command here. A repeat, on any node
of the standby, finishes the same failover and recovers nothing twice.

Nobody can tell a dead site from one that is cut off. If it still runs, it acknowledges writes
until it hears of the failover, and those are lost too. So keep all clients away from it.

The exit code is 1 if a group was left without a quorum.`

// takeOverTimeout replaces the default of --timeout, which is for single calls.
const takeOverTimeout = 5 * time.Minute

func standbyTakeOverCommand() *cobra.Command {
	var accept, dryRun bool
	cmd := &cobra.Command{
		Use: "take-over", SuggestFor: []string{"failover"},
		Short: "Fail over to the standby when the active site is lost (failover)", Long: standbyTakeOverLong,
		Example: "  diarchy standby take-over --dry-run --addr w1.internal:7960\n" +
			"  diarchy standby take-over --i-accept-loss --addr w1.internal:7960",
		Args: exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !accept && !dryRun {
				return usagef("'%s' needs --dry-run, or --i-accept-loss: commands that only the other side has will be lost",
					cmd.CommandPath())
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				ctx, cancel := context.WithTimeout(ctx, cmp.Or(t.given, takeOverTimeout))
				defer cancel()
				answer, err := t.TakeOver(ctx, !dryRun)
				if err != nil {
					return err
				}
				if !dryRun {
					defer t.reportRewound(ctx, cmd, takenOver(answer)...)
				}
				return reportTakeOver(cmd, answer, dryRun)
			})
		},
	}
	cmd.Flags().BoolVar(&accept, "i-accept-loss", false, "fail over, although acknowledged writes may be lost")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "change nothing: show what each group would continue from")
	return cmd
}

type takeOverResult struct {
	DryRun bool       `json:"dry_run"`
	Out    []string   `json:"out"`
	Groups []takenRow `json:"groups"`
}

type takenRow struct {
	Group     string          `json:"group"`
	Outcome   service.Outcome `json:"outcome"`
	Survivors []string        `json:"survivors,omitempty"`
	Number    uint64          `json:"number"`
	OrLater   bool            `json:"or_later,omitempty"`
	Time      time.Time       `json:"time,omitzero"`
	// Silence is -1 if it is not known.
	Silence time.Duration `json:"silence"`
}

// leftOut has the outcomes that leave a group without a quorum, with what the operator can do.
var leftOut = map[service.Outcome]string{
	service.LeftInMemory:  "its log is in memory: save it with 'diarchy group snapshot save --stale', and restore that into a new group",
	service.LeftSwitching: "it was switching its engine: see 'diarchy group recover --help'",
	service.LeftNoLearner: "it had no working learner here: restore a backup, or wait for the other side",
}

func takenOver(answer *pb.TakeOverResponse) (groups []string) {
	for _, g := range answer.GetGroups() {
		if leftOut[service.Outcome(g.GetOutcome())] == "" {
			groups = append(groups, g.GetName())
		}
	}
	return groups
}

func reportTakeOver(cmd *cobra.Command, answer *pb.TakeOverResponse, dryRun bool) error {
	result, left := takeOverResult{DryRun: dryRun, Out: answer.GetOut()}, 0
	for _, g := range answer.GetGroups() {
		row := takenRow{Group: g.GetName(), Outcome: service.Outcome(g.GetOutcome()), Survivors: g.GetSurvivors()}
		row.Number, row.OrLater, row.Silence = g.GetNumber(), g.GetOrLater(), time.Duration(g.GetSilenceNs())
		if g.GetTimeNs() != 0 {
			row.Time = time.Unix(0, g.GetTimeNs()).UTC()
		}
		if result.Groups = append(result.Groups, row); leftOut[row.Outcome] != "" {
			left++
		}
	}
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), result)
	} else if err := result.print(cmd.OutOrStdout()); err != nil {
		return err
	}
	if left > 0 && !dryRun {
		return &silent{fmt.Errorf("%s left without a quorum", countOf(left, "group"))}
	}
	return nil
}

func (r *takeOverResult) print(w io.Writer) error {
	var rows [][]string
	for _, g := range r.Groups {
		at := "-"
		if !g.Time.IsZero() {
			at = g.Time.Format("2006-01-02T15:04:05.000Z")
		}
		heard := age(g.Silence)
		if g.Silence >= 0 {
			heard += " ago"
		}
		last := fmt.Sprint(g.Number)
		if g.OrLater {
			last += " or later"
		}
		rows = append(rows, []string{g.Group, last, at, heard, orDash(strings.Join(g.Survivors, ", "))})
	}
	if err := writeTable(w, []string{"GROUP", "LAST COMMAND", "AT", "LEADER HEARD", "GOES ON WITH"}, rows); err != nil {
		return err
	}
	for _, g := range r.Groups {
		if why := leftOut[g.Outcome]; why != "" {
			fmt.Fprintf(w, "left out: %s (%s)\n", g.Group, why)
		}
	}
	out := strings.Join(r.Out, ",")
	if r.DryRun {
		fmt.Fprintf(w, "nothing was changed; a take-over leaves %s behind\n", out)
		return nil
	}
	fmt.Fprintf(w, "taken over: %s is out\n", out)
	fmt.Fprintln(w, "KEEP CLIENTS AWAY FROM IT: its nodes acknowledge writes until they reach this side, and those writes are lost")
	fmt.Fprintf(w, "when it is back, 'diarchy standby set %s' makes it the standby\n", out)
	return nil
}

func placeLeadersByDefault(cmd *cobra.Command, node, zone, where string) error {
	if node != "" {
		return usagef("--default takes --zone or --anywhere")
	}
	var zones []string
	if zone != "" {
		zones = strings.Split(zone, ",")
	}
	return call(cmd, func(ctx context.Context, t *target) error {
		if err := t.SetLeaderZones(ctx, zones...); err != nil {
			return err
		}
		return done(cmd, map[string]string{"zone": zone}, "by default, a leader %s", where)
	})
}

func zoneLabel(z service.ZoneHealth) string {
	if z.Site == "" {
		return z.Name
	}
	return z.Name + " (" + z.Site + ")"
}

// printSites continues the table of zones.
func printSites(w io.Writer, h service.ClusterHealth) {
	if len(h.LeaderZones) > 0 {
		fmt.Fprintf(w, "leaders should be in %s\n", strings.Join(h.LeaderZones, ", else in "))
	}
	s := h.Standby
	if s == nil {
		return
	}
	text := "the standby lags by " + age(s.Lag)
	if s.Slowest != "" {
		text += ", in group " + s.Slowest
	}
	if unknown := slices.DeleteFunc(slices.Clone(h.Groups), func(g service.GroupSummary) bool {
		return g.Health.Standby == nil || g.Health.Standby.Lag >= 0
	}); len(unknown) == len(h.Groups) {
		text = "the standby's lag is not known"
	} else if len(unknown) > 0 {
		text += "; that is not known of " + countOf(len(unknown), "group")
	}
	fmt.Fprintln(w, text)
}
