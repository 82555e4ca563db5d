package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

const groupUpgradeLong = `Switch a group's state machine to another version while the group keeps serving.
First the new version gets a copy of the state. It must load it, lose no field of a JSON
snapshot and no column of a database, and keep its invariant. Then all replicas switch at
the same command, or, if a test failed, none does. Each keeps a backup of the state from
before the switch. The nodes need a plugin block for the new version; send SIGHUP to an
agent to load added blocks. Without --timeout, it waits as long as there is progress.

With --dry-run nothing changes. It says how long commands would wait. Copies of both
versions also execute the recent commands again, and their results are compared. The exit
code is 1 if the new version has a fault. Answers that differ are shown, but are no fault.

--replay is the last resort for a state machine that cannot write its state at all. The new
version starts from the last snapshot, and executes the log since, while commands wait. If
a command's result differs from what its client received, nothing changes, and the
earliest such command is shown. To go on all the same, give its number to --accept-from.`

func groupUpgradeCommand() *cobra.Command {
	var plugin string
	var o client.UpgradeOptions
	cmd := &cobra.Command{
		Use: "upgrade GROUP --plugin NAME@VERSION", Short: "Upgrade a group's state machine without downtime", Long: groupUpgradeLong,
		Example: "  diarchy group upgrade orders --plugin orders@1.3.0 --dry-run\n  diarchy group upgrade orders --plugin orders@1.3.0", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if plugin == "" {
				return usagef("'diarchy group upgrade' needs --plugin NAME@VERSION")
			}
			if o.AcceptFrom != 0 && !o.Replay {
				return usagef("--accept-from needs --replay")
			}
			return upgrading(cmd, args[0], func(ctx context.Context, t *target) error {
				return upgradeGroup(ctx, cmd, t, args[0], "plugin:"+plugin, o, map[string]any{"group": args[0], "plugin": plugin})
			})
		},
	}
	cmd.Flags().StringVar(&plugin, "plugin", "", "name and version of the plugin block to switch to: NAME@VERSION")
	upgradeFlags(cmd, &o)
	return cmd
}

func upgradeFlags(cmd *cobra.Command, o *client.UpgradeOptions) {
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only try the new version on a copy of the state and the recent commands")
	cmd.Flags().BoolVar(&o.Replay, "replay", false, "last resort: let the new version execute the log since the last snapshot, in place of getting the state")
	cmd.Flags().Uint64Var(&o.AcceptFrom, "accept-from", 0, "with --replay: the number of the first command whose result may differ")
	trialFlags(cmd, o)
}

// trialFlags adds the flags that accept what a trial would refuse.
func trialFlags(cmd *cobra.Command, o *client.UpgradeOptions) {
	cmd.Flags().BoolVar(&o.AllowDowngrade, "allow-downgrade", false, "go back to an earlier or lower version, although a migration may then run twice")
	dropFieldFlag(cmd, &o.DropFields)
}

// failedTrial gives exit code 1 to a node's verdict on a build or a state. Its code is "invalid", which otherwise means
// wrong usage. It returns other errors unchanged.
func failedTrial(err error) error {
	if client.CodeOf(err) != pb.CodeInvalid {
		return err
	}
	return &exitError{exitRefused, err}
}

// upgradeGroup upgrades a group, or tries to, and prints how that went. It adds to the value for JSON, whose
// "group" and "plugin" are the names to print.
func upgradeGroup(ctx context.Context, cmd *cobra.Command, t *target, group, machine string, o client.UpgradeOptions, value map[string]any) error {
	up, err := t.Group(group).UpgradeWith(ctx, machine, o)
	if err != nil {
		return failedTrial(err)
	}
	warnings := up.GetTrial().GetWarnings()
	names, untried := t.nodeNames(ctx), []string{}
	for _, id := range up.GetUntried() {
		untried = append(untried, names(id))
	}
	if len(untried) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "not tested, because the node or its state machine was down: %s; see 'diarchy group status %s'\n", strings.Join(untried, ", "), group)
	}
	maps.Copy(value, map[string]any{
		"name": up.GetName(), "version": up.GetVersion(), "number": up.GetNumber(), "untried": untried,
		"fields_compared": up.GetTrial().GetFieldsCompared(), "invariant_checked": up.GetTrial().GetInvariantChecked(),
		"new_steps": up.GetTrial().GetNewSteps(), "reloaded": up.GetTrial().GetReloaded(), "warnings": notNil(warnings),
	})
	if o.DryRun {
		return showUpgradeTrial(cmd, up, o.Replay, warnings, value)
	}
	lines := []string{fmt.Sprintf("group %s runs %s: %s, version %s", value["group"], value["plugin"], up.GetName(), up.GetVersion())}
	kept := up.GetKept()
	if o.Replay && up.GetTrial() != nil {
		lines = append(lines, differences(up.GetTrial(), true, value)...)
	} else if kept == "" && up.GetNumber() > 0 {
		var whyNot string
		if kept, whyNot = t.awaitKept(ctx, group, machine); kept == "" {
			lines = append(lines, whyNot)
		}
	}
	if value["kept"] = kept; kept != "" {
		lines = append(lines, "the state from before the upgrade is kept in "+kept)
	}
	return done(cmd, value, "%s", strings.Join(append(lines, notChecked(up.GetTrial(), o.Replay, warnings)...), "\n"))
}

// resolveByUpgrade makes a plugin execute the command at which a group is halted.
func resolveByUpgrade(ctx context.Context, cmd *cobra.Command, t *target, group string, at uint64, plugin string, o client.UpgradeOptions) error {
	if err := t.Group(group).UpgradeAtWith(ctx, at, "plugin:"+plugin, o); err != nil {
		return failedTrial(err)
	}
	return done(cmd, map[string]any{"group": group, "at": at, "plugin": plugin}, "group %s switches to %s at command %d", group, plugin, at)
}

func showUpgradeTrial(cmd *cobra.Command, up *pb.UpgradeResponse, replayed bool, warnings []string, value map[string]any) error {
	t := up.GetTrial()
	value["faults"] = notNil(t.GetFaults())
	lines := []string{fmt.Sprintf("%s has loaded a copy of the state of group %s; nothing was changed", value["plugin"], value["group"])}
	for _, fault := range t.GetFaults() {
		lines = append(lines, "FAULT: "+fault)
	}
	if p := t.GetPause(); p != nil {
		value["pause"] = map[string]int64{"copy": p.GetCopy(), "steps": p.GetSteps(), "invariant": p.GetInvariant()}
		lines = append(lines, pauseText(p, int(t.GetNewSteps())))
	}
	lines = append(lines, differences(t, replayed, value)...)
	if err := done(cmd, value, "%s", strings.Join(append(lines, notChecked(t, replayed, warnings)...), "\n")); err != nil || len(t.GetFaults()) == 0 {
		return err
	}
	return &silent{errors.New("faults")}
}

// pauseText says how long commands will wait, and for what.
func pauseText(p *pb.UpgradePause, steps int) string {
	var parts []string
	var sum time.Duration
	add := func(nanos int64, what string) {
		if d := time.Duration(nanos).Round(100 * time.Millisecond); d > 0 {
			parts, sum = append(parts, fmt.Sprintf("%s for %s", d, what)), sum+d
		}
	}
	add(p.GetCopy(), "starting the new version with the state")
	add(p.GetSteps(), countOf(steps, "new step"))
	add(p.GetInvariant(), "the invariant")
	if sum == 0 {
		return "at the switch, commands will wait for less than a second"
	}
	return fmt.Sprintf("at the switch, commands will wait for about %s: %s", sum, strings.Join(parts, ", "))
}

// differences returns the lines about answers that differ, and adds the same to the value for JSON.
func differences(t *pb.TrialReport, replayed bool, value map[string]any) []string {
	value["commands"], value["differing"], value["differences"] = t.GetCommands(), t.GetDiffering(), notNil(t.GetDifferences())
	lines := []string{fmt.Sprintf("%d of %d recent commands, executed again, get other answers", t.GetDiffering(), t.GetCommands())}
	if replayed {
		value["first_differing"] = t.GetFirstDiffering()
		lines[0] = fmt.Sprintf("commands since the last snapshot: %d; answers that differ from those that clients have got: %d", t.GetCommands(), t.GetDiffering())
	}
	for _, d := range t.GetDifferences() {
		lines = append(lines, "  "+d)
	}
	return lines
}

func notChecked(t *pb.TrialReport, replayed bool, warnings []string) (lines []string) {
	for _, w := range warnings {
		lines = append(lines, "WARNING: "+w)
	}
	if t != nil && replayed {
		lines = append(lines, "not checked for lost fields: the old version gives no state to compare")
	} else if t != nil && !t.GetFieldsCompared() && !t.GetMigrated() {
		lines = append(lines, "not checked for lost fields: a version's snapshot is not JSON")
	}
	if t != nil && !t.GetInvariantChecked() {
		lines = append(lines, "not checked for a wrong state: the new version has no invariant")
	}
	return lines
}
