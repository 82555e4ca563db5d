package cli

import (
	"context"

	"github.com/spf13/cobra"
)

const groupAcceptLong = `Accept the state that a group has after another build of its state machine has executed its log again.
This ends the problems past-rewritten and replay-differs, and the note build-changed.

If the results have differed, those that clients got earlier no longer hold, and the former build
cannot bring them back. The leader's state becomes the group's, and the other replicas are rebuilt
from it. While a voter still serves the former state, the command is refused: put the former build
back, or give the changed replicas that state with 'diarchy group rebuild'.`

func groupAcceptCommand() *cobra.Command {
	return &cobra.Command{
		Use: "accept GROUP", Short: "Accept the state that another build of the state machine has computed", Long: groupAcceptLong,
		Example: "  diarchy group accept orders", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return follow(cmd, func(ctx context.Context, t *target) error {
				if err := t.needing(ctx, leaderOfGroup(args[0]), wait{patience: t.timeout}, t.Group(args[0]).Accept); err != nil {
					return err
				}
				return done(cmd, map[string]string{"group": args[0]}, "group %s goes on from its present state", args[0])
			})
		},
	}
}
