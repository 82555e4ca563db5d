package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

const groupUpgradeLong = `Switch a group's state machine to another version while the group keeps serving.
First the new version gets a copy of the state. It must load it, lose no field of a JSON
snapshot, and keep its invariant. Then all replicas switch at the same command, or, if a
test failed, none does. Each keeps a backup of the state from before the switch. The nodes
need a plugin block for the new version; send SIGHUP to an agent to load added blocks.

With --dry-run nothing changes. Copies of both versions also execute the recent commands
again, and their answers are compared. The exit code is 1 if the new version has a fault.
Answers that differ are shown, but are no fault.`

func groupUpgradeCommand() *cobra.Command {
	var plugin string
	var drop []string
	var dryRun bool
	cmd := &cobra.Command{
		Use: "upgrade GROUP --plugin NAME@VERSION", Short: "Upgrade a group's state machine without downtime", Long: groupUpgradeLong,
		Example: "  diarchy group upgrade orders --plugin orders@1.3.0 --dry-run\n  diarchy group upgrade orders --plugin orders@1.3.0", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if plugin == "" {
				return usagef("'diarchy group upgrade' needs --plugin NAME@VERSION")
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				upgrade, show := t.Group(args[0]).UpgradeDropping, showUpgrade
				if dryRun {
					upgrade, show = t.Group(args[0]).TryUpgrade, showUpgradeTrial
				}
				up, err := upgrade(ctx, "plugin:"+plugin, drop...)
				if err != nil {
					return err
				}
				names, untried := t.nodeNames(ctx), []string{}
				for _, id := range up.GetUntried() {
					untried = append(untried, names(id))
				}
				if len(untried) > 0 {
					fmt.Fprintf(cmd.ErrOrStderr(), "not tested, because the node or its state machine was down: %s; see 'diarchy group status %s'\n", strings.Join(untried, ", "), args[0])
				}
				return show(cmd, up, map[string]any{
					"group": args[0], "plugin": plugin, "name": up.GetName(), "version": up.GetVersion(), "number": up.GetNumber(), "untried": untried,
					"fields_compared": up.GetTrial().GetFieldsCompared(), "invariant_checked": up.GetTrial().GetInvariantChecked(),
				})
			})
		},
	}
	cmd.Flags().StringVar(&plugin, "plugin", "", "name and version of the plugin block to switch to: NAME@VERSION")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only try the new version on a copy of the state and the recent commands")
	dropFieldFlag(cmd, &drop)
	return cmd
}

func showUpgrade(cmd *cobra.Command, up *pb.UpgradeResponse, value map[string]any) error {
	lines := []string{fmt.Sprintf("group %s runs %s: %s, version %s", value["group"], value["plugin"], up.GetName(), up.GetVersion())}
	if value["kept"] = up.GetKept(); up.GetKept() != "" {
		lines = append(lines, "the state from before the upgrade is kept in "+up.GetKept())
	} else if up.GetNumber() > 0 {
		lines = append(lines, "the leader has not saved the state from before the upgrade, or not yet: see docs/schema-change.md")
	}
	return done(cmd, value, "%s", strings.Join(append(lines, notChecked(up.GetTrial())...), "\n"))
}

func showUpgradeTrial(cmd *cobra.Command, up *pb.UpgradeResponse, value map[string]any) error {
	t := up.GetTrial()
	value["faults"], value["differences"] = notNil(t.GetFaults()), notNil(t.GetDifferences())
	value["commands"], value["differing"] = t.GetCommands(), t.GetDiffering()
	lines := []string{fmt.Sprintf("%s has loaded a copy of the state of group %s; nothing was changed", value["plugin"], value["group"])}
	for _, fault := range t.GetFaults() {
		lines = append(lines, "FAULT: "+fault)
	}
	lines = append(lines, fmt.Sprintf("%d of %d recent commands, executed again, get other answers", t.GetDiffering(), t.GetCommands()))
	for _, d := range t.GetDifferences() {
		lines = append(lines, "  "+d)
	}
	if err := done(cmd, value, "%s", strings.Join(append(lines, notChecked(t)...), "\n")); err != nil || len(t.GetFaults()) == 0 {
		return err
	}
	return &silent{errors.New("faults")}
}

func notChecked(t *pb.TrialReport) (lines []string) {
	if t != nil && !t.GetFieldsCompared() {
		lines = append(lines, "not checked for lost fields: a version's snapshot is not JSON")
	}
	if t != nil && !t.GetInvariantChecked() {
		lines = append(lines, "not checked for a wrong state: the new version has no invariant")
	}
	return lines
}
