package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/spf13/cobra"
)

func upgradeCommand(io stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "upgrade", Short: "Follow an upgrade of the nodes to another release",
		Long: "Follow an upgrade of the nodes to another release. Upgrade one node after the other.\n" +
			"The nodes use a release's new formats once all of them can read them. Until then\n" +
			"each node can go back to the previous release. To upgrade a group's state machine,\n" +
			"use 'diarchy group upgrade'.",
		Example: "  diarchy upgrade status",
	}
	parent(cmd, upgradeStatusCommand(io), upgradeFinishCommand(io))
	return targetFlags(cmd)
}

func upgradeStatusCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show each node's release, what holds the upgrade back, and which node can stop now",
		Example: "  diarchy upgrade status\n  diarchy upgrade status -o json",
		Args:    exactly(),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
			s, err := t.ReleaseStatus(ctx)
			if err != nil {
				return err
			}
			return printReleases(cmd, s)
		}),
	}
}

// releaseRow is the row of one node in the output of 'diarchy upgrade status'.
type releaseRow struct {
	Name      string   `json:"name"`
	ID        string   `json:"id"`
	Version   string   `json:"version"`
	Reachable bool     `json:"reachable"`
	Level     uint32   `json:"level"`
	NeededBy  []string `json:"needed_by"`
}

func printReleases(cmd *cobra.Command, s *pb.ReleaseStatusResponse) error {
	value := struct {
		Level  uint32       `json:"level"`
		Newest uint32       `json:"newest"`
		Held   []string     `json:"held"`
		Behind []string     `json:"behind"`
		Nodes  []releaseRow `json:"nodes"`
	}{s.GetLevel(), s.GetNewest(), notNil(s.GetHeld()), notNil(s.GetBehind()), []releaseRow{}}
	rows := [][]string{}
	for _, n := range s.GetNodes() {
		r := releaseRow{n.GetName(), n.GetId(), n.GetVersion(), n.GetReachable(), n.GetLevel(), notNil(n.GetNeededBy())}
		value.Nodes = append(value.Nodes, r)
		value.Newest = max(value.Newest, r.Level) // the node that has answered may run the previous release
		stop, can := "yes", "up to "+strconv.Itoa(int(r.Level))
		switch {
		case !r.Reachable:
			stop, can = "not reachable", "-"
		case len(r.NeededBy) > 0:
			stop = "no: needed by " + strings.Join(r.NeededBy, ", ")
		}
		rows = append(rows, []string{r.Name, orDash(r.Version), can, stop})
	}
	if err := table(cmd, value, []string{"NODE", "RELEASE", "LEVELS", "CAN STOP NOW"}, rows); err != nil || jsonOutput(cmd) {
		return err
	}
	out := cmd.OutOrStdout()
	if s.GetLevel() == value.Newest {
		fmt.Fprintf(out, "\nThe cluster is at feature level %d, the newest.\n", s.GetLevel())
	} else {
		fmt.Fprintf(out, "\nThe cluster is at feature level %d of %d. Until it rises, nodes can go back to the previous release.\n", s.GetLevel(), value.Newest)
	}
	for _, why := range s.GetHeld() {
		fmt.Fprintf(out, "- %s\n", why)
	}
	if len(s.GetBehind()) > 0 {
		fmt.Fprintf(out, "- groups that reach this level within seconds, once they have a leader and are not halted: %s\n", strings.Join(s.GetBehind(), ", "))
	}
	return nil
}

func upgradeFinishCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "finish", Short: "Use the new release's formats from now on, if manual_upgrade is set",
		Long: "Use the new release's formats from now on. This is only needed if a node is configured\n" +
			"with manual_upgrade = true. Afterwards no node can go back to the previous release.",
		Example: "  diarchy upgrade finish",
		Args:    exactly(),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
			if err := t.FinishUpgrade(ctx); err != nil {
				return err
			}
			s, err := t.ReleaseStatus(ctx)
			if err != nil {
				return err
			}
			return done(cmd, map[string]uint32{"level": s.GetLevel()}, "the cluster is at feature level %d", s.GetLevel())
		}),
	}
}

// notNil returns a list that JSON shows as [], not as null.
func notNil[T any](list []T) []T { return append([]T{}, list...) }
