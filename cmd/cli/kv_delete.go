package cli

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
)

func kvDeleteCommand() *cobra.Command {
	var revision uint64
	var prefix, all bool
	cmd := &cobra.Command{
		Use: "delete KEY", Short: "Remove a key, or all keys with a prefix",
		Long: "Remove a key. With --prefix, remove all keys that begin with KEY, in steps of up to 1,000\n" +
			"keys. That is not atomic, and --timeout is for each step. Deleting also works while the\ngroup rejects other commands for lack of memory or disk.",
		Example: "  diarchy kv delete greeting\n  diarchy kv delete greeting --revision 7\n  diarchy kv delete --prefix logs/",
		Args: func(cmd *cobra.Command, args []string) error {
			if all && len(args) == 0 {
				return nil
			}
			return exactly("KEY")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			key := strings.Join(args, "")
			switch {
			case all && key != "":
				return usagef("--all removes all keys and takes no KEY; --prefix removes those that begin with KEY")
			case (all || prefix) && cmd.Flags().Changed("revision"):
				return usagef("--revision is for a single key")
			case (all || prefix) && cmd.Flags().Changed(idempotencyFlagName):
				return usagef("--idempotency-key is for a single key: deleting a prefix takes several commands")
			case all:
				return deletePrefix(cmd, "")
			case prefix && key == "":
				return usagef("the prefix is empty: --all removes all keys")
			}
			if err := checkKey(key); err != nil {
				return err
			}
			switch {
			case prefix:
				return deletePrefix(cmd, key)
			case revision > 0:
				return change(cmd, kv.DeleteIf(key, revision))
			case cmd.Flags().Changed("revision"):
				return usagef("--revision is 0, which no key has: give the key's revision, or leave the flag out; nothing was done")
			}
			return change(cmd, kv.Delete(key))
		},
	}
	cmd.Flags().Uint64Var(&revision, "revision", 0, "delete only if the key has this revision")
	cmd.Flags().BoolVar(&prefix, "prefix", false, "delete all keys that begin with KEY")
	cmd.Flags().BoolVar(&all, "all", false, "delete all keys of the group")
	return idempotencyFlag(cmd)
}

func deletePrefix(cmd *cobra.Command, prefix string) error {
	return follow(cmd, func(ctx context.Context, t *target) error {
		brief, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		group, err := t.checkedKVGroup(brief, cmd)
		if err != nil {
			return err
		}
		n, err := t.Group(group).KV().DeletePrefix(ctx, prefix, client.DeleteOptions{All: prefix == "", StepTimeout: t.timeout})
		if err != nil {
			return err
		}
		return done(cmd, map[string]any{"deleted": n}, "keys deleted: %d", n)
	})
}
