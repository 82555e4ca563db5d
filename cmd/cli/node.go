package cli

import (
	"context"
	"fmt"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/spf13/cobra"
)

func nodeCommand(io stdio) *cobra.Command {
	cmd := &cobra.Command{Use: "node", Short: "Decommission a node, gate its termination, refill it, or accept its clone", Example: "  diarchy node drain n3"}
	parent(cmd, nodeDrainCommand(io), nodeCanTerminateCommand(), nodeRefillCommand(), nodeAcceptCommand())
	return targetFlags(cmd)
}

func nodeDrainCommand(stdio) *cobra.Command {
	var r pb.DrainNodeRequest
	cmd := &cobra.Command{
		Use: "drain [NODE]", SuggestFor: []string{"decommission"},
		Short: "Decommission a node: move its replicas away, then remove it permanently",
		Long: "Move a node's replicas to other nodes, one by one, then remove the node from the cluster\n" +
			"permanently. Every group keeps its quorum meanwhile. After an interruption or an error, run\n" +
			"the command again: it continues. The command also works for a node that has failed.\n" +
			"It waits for as long as a move makes progress. If given, --timeout limits each move instead.",
		Example: "  diarchy node drain n3\n  diarchy node drain n3 --cancel\n  diarchy node drain --self",
		RunE: func(cmd *cobra.Command, args []string) error {
			return follow(cmd, func(ctx context.Context, t *target) error {
				node, name, err := t.chosenNode(ctx, args)
				if err != nil {
					return err
				}
				r.Node = node
				if !r.Cancel {
					t.warnOfLostReverts(ctx, cmd.ErrOrStderr(), node)
				}
				return drain(ctx, cmd, t, &r, name)
			})
		},
	}
	cmd.Flags().BoolVar(&r.Shrink, "shrink", false, "leave a group with fewer replicas if no other node can take one")
	cmd.Flags().BoolVar(&r.AcceptLoss, "i-accept-loss", false, "drain it although it has the last copy of a state that 'group revert' returns to")
	cmd.Flags().BoolVar(&r.Cancel, "cancel", false, "keep the node after all: it gets new replicas again")
	return nodeOrSelf(cmd)
}

func drain(ctx context.Context, cmd *cobra.Command, t *target, r *pb.DrainNodeRequest, name string) error {
	type move struct {
		Group string `json:"group"`
		To    string `json:"to"`
	}
	moves := []move{}
	for {
		var s *pb.DrainNodeResponse
		err := t.stepWhileMoving(ctx, cmd, func(ctx context.Context) (err error) {
			s, err = t.DrainNode(ctx, r)
			return err
		})
		switch {
		case err != nil:
			return err
		case r.Cancel:
			return done(cmd, map[string]string{"stays": name}, "%s stays and gets new replicas again", name)
		}
		if s.GetGroup() != "" {
			moves = append(moves, move{s.GetGroup(), s.GetTo()})
			what := "the replica of " + s.GetGroup() + " has moved to " + s.GetTo()
			if s.GetTo() == "" {
				what = s.GetGroup() + " has one replica fewer"
			}
			if !jsonOutput(cmd) {
				fmt.Fprintf(cmd.OutOrStdout(), "%s; %d left\n", what, s.GetLeft())
			}
		}
		if s.GetDone() {
			return done(cmd, map[string]any{"gone": name, "moved": moves},
				"%s has left the cluster for good; its data directory is not needed any more", name)
		}
	}
}
