package cli

import (
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

const recoverLong = `Force the recovery of a group that has permanently lost its quorum, with the surviving nodes as its members.

Stop the node first. Run this command on each surviving node, with the same --peers. It
prints what this node's replica can contribute and what may be lost. With --i-accept-loss
it then makes --peers the group's members. The group continues with the most complete of
their logs, once all of them run. Its history gets a new id, so a former member cannot
rejoin with its old data.

Nothing is deleted: the command recovers a copy of the replica, and keeps the original
beside it. If it is interrupted, run it again.

The cluster's catalogue is a group too, called "system". If it has lost its quorum as
well, recover it too. Its peers are the survivors that have a replica of it.`

func groupRecoverCommand() *cobra.Command {
	var dir string
	var peers []string
	var accept, dryRun bool
	cmd := &cobra.Command{
		Use: "recover GROUP", Short: "Force the recovery of a group that has permanently lost its quorum", Long: recoverLong,
		Example: "  diarchy group recover orders --data-dir data/n1 --peers n1 --dry-run\n  diarchy group recover orders --data-dir data/n1 --peers n1 --i-accept-loss",
		Args:    exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if dir == "" || len(peers) == 0 {
				return usagef("'%s' needs --data-dir (this node's) and --peers (the surviving nodes, including this one)", cmd.CommandPath())
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			c := framework.RecoverConfig{
				DataDir: dir, Group: args[0], AcceptLoss: accept, DryRun: dryRun, Engines: engines, Out: cmd.OutOrStdout(),
				TermText: termOf,
				Logger:   slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelWarn})),
			}
			for _, p := range peers {
				c.Peers = append(c.Peers, engine.NodeID(p))
			}
			err := framework.RecoverGroup(ctx, c)
			if err == nil && c.Group != service.SystemGroup { // only the survivors together know where the log ends
				fmt.Fprintf(cmd.ErrOrStderr(), "note: a recovery stops the group's consumers, if it has any. "+
					"Once the group runs, 'diarchy consumer list %s' shows the last event that has survived for each\n", c.Group)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "the stopped node's data directory")
	cmd.Flags().StringSliceVar(&peers, "peers", nil, "the surviving nodes, by name or id")
	cmd.Flags().BoolVar(&accept, "i-accept-loss", false, "change the membership, although acknowledged writes may be lost")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only print what this replica can contribute")
	return cmd
}
