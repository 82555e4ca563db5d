package cli

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
)

func backupChooseCommand() *cobra.Command {
	var acceptLoss bool
	cmd := &cobra.Command{
		Use: "choose [PLACE]", Short: "Select this cluster's timeline, after the continuous backup has forked",
		Long: "A continuous backup forks when its cluster is reverted to an image, or a clone of the cluster\n" +
			"writes to the same destination. It then has two timelines for a group, and no backup is deleted.\n\n" +
			"This command keeps the timelines that the cluster at --addr writes. Restores then take those, and\n" +
			"old backups are deleted again. The other timelines can be restored with --line, until they are\n" +
			"past the retention period. Give a clone another destination first. To undo the choice, choose the\n" +
			"other cluster. The command needs write access to the destination.\n\n" +
			"If the backup shows a failover to an unreachable standby, it needs --i-accept-loss.",
		Example: "  diarchy backup choose -c /etc/diarchy/node.hcl", Args: between(nil, []string{"PLACE"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := placeOf(cmd, args)
			if err != nil {
				return err
			}
			s, err := backup.OpenStore(p.location, p.s3)
			if err != nil {
				return err
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				t, err := t.alone() // the old site of a failover names the new one's nodes too
				if err != nil {
					return err
				}
				defer t.Close()
				a, err := backup.ArchiveOf(ctx, backup.Objects{Store: s}, clusterClient{t})
				if err != nil {
					return fmt.Errorf("%s: %w", p.location, err)
				}
				if !acceptLoss {
					if err := checkNotOldSite(ctx, a, clusterClient{t}); err != nil {
						return err
					}
				}
				choices, err := a.Choose(ctx, clusterClient{t})
				if err != nil {
					return err
				}
				return printChoices(cmd, choices)
			})
		},
	}
	cmd.Flags().BoolVar(&acceptLoss, "i-accept-loss", false, "choose this site despite a failover to its standby")
	return cmd
}

// alone returns a target that uses only the first node, which forwards what it cannot answer.
func (t *target) alone() (*target, error) {
	pinned, dial := *t, t.dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	pinned.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != t.addr {
			return nil, fmt.Errorf("this command uses only %s", t.addr)
		}
		return dial(ctx, network, addr)
	}
	return pinned.at(t.addr)
}

// checkNotOldSite also reads the archive, which the node may not have done yet.
func checkNotOldSite(ctx context.Context, a archive.Archive, c clusterClient) error {
	h, _ := c.ClusterHealth(ctx) // IsOldSite returns this error, if it matters
	isOld, err := a.IsOldSite(ctx, c)
	if isOld || slices.ContainsFunc(h.Problems, func(p service.Problem) bool { return p.Name == "taken-over" }) {
		return errChoosesOldSite
	}
	return err
}

var errChoosesOldSite = engine.ErrDenied.Because("nothing was changed: the continuous backup shows that the standby has taken over " +
	"from these nodes, and the standby does not answer. After this choice, restores would lack all that it has acknowledged since. " +
	"If that was a drill, or you give that site up, repeat with --i-accept-loss")

func printChoices(cmd *cobra.Command, choices []archive.Choice) error {
	if len(choices) == 0 {
		return done(cmd, []archive.Choice{}, "no group has a line to choose")
	}
	rows, failed := [][]string{}, 0
	for _, c := range choices {
		rows = append(rows, []string{c.Group, orDash(c.Kept), orDash(strings.Join(c.Left, ", ")), orDash(c.Err)})
		if c.Err != "" {
			failed++
		}
	}
	if err := table(cmd, choices, []string{"GROUP", "KEPT", "LEFT", "PROBLEM"}, rows); err != nil || failed == 0 {
		return err
	}
	return fmt.Errorf("%d of %d groups failed", failed, len(choices))
}
