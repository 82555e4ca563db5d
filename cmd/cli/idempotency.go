package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
)

const idempotencyFlagName = "idempotency-key"

func idempotencyFlag(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().String(idempotencyFlagName, "", "execute the command once, however often it is repeated with this key")
	allowEmpty(cmd, idempotencyFlagName) // the client refuses it, with the code "invalid"
	return cmd
}

// idempotencyKey counts an empty key as given, so that a script's unset variable causes an error.
func idempotencyKey(cmd *cobra.Command) (key string, given bool) {
	key, _ = cmd.Flags().GetString(idempotencyFlagName)
	return key, cmd.Flags().Changed(idempotencyFlagName)
}

// sendCommand proposes a command, with --idempotency-key if that is given.
func sendCommand(ctx context.Context, cmd *cobra.Command, g *client.Group, command []byte) (client.Result, error) {
	key, given := idempotencyKey(cmd)
	if !given {
		return g.Propose(ctx, command)
	}
	r, err := g.WithIdempotencyKey(key).Propose(ctx, command)
	if r.Duplicate && !jsonOutput(cmd) {
		fmt.Fprintln(cmd.ErrOrStderr(), "duplicate: this is the result of an earlier attempt with this idempotency key")
	}
	return r, adviseRepeat(cmd, err)
}

// adviseRepeat replaces the advice to check the state first, which a command with a key does not need.
func adviseRepeat(cmd *cobra.Command, err error) error {
	if _, given := idempotencyKey(cmd); given && err != nil && client.HappenedOf(err) == client.Maybe {
		return &repeatable{err, "the same command again, with the same --idempotency-key"}
	}
	return err
}
