package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
)

func kvTxnCommand(io stdio) *cobra.Command {
	cmd := &cobra.Command{
		Use: "txn [TRANSACTION]", Short: "Change several keys at once, if conditions hold",
		Long: "Execute several operations on one state of the store, all or none. If a condition does\n" +
			"not hold, the operations after 'else' are executed instead. Without 'else' nothing is\n" +
			"written, the exit code is 1, and the error names the condition and the key's value.\n\n" +
			"  [if CONDITION; …] then OPERATION; … [else OPERATION; …]\n\n" +
			"Conditions: exists KEY, absent KEY, rev KEY REVISION, value KEY VALUE.\n" +
			"Operations: put KEY VALUE [ttl=30s], delete KEY, append KEY VALUE, add KEY NUMBER, get KEY.\n" +
			"Quote words that have spaces or semicolons like \"this\". Without TRANSACTION it is read\n" +
			"from standard input: with one condition or operation on each line, or as the JSON of the\n" +
			"HTTP API. Lines that begin with # are comments. Without conditions, 'then' may be left out.",
		Example: "  diarchy kv txn 'if value stock 10; absent order/1 then add stock -1; put order/1 ann'\n" +
			"  diarchy kv txn 'then put a 1; put b 2' -o json",
		Args: between(nil, []string{"TRANSACTION"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			arg := append(args, "-")[0]
			text, err := argument(io, arg)
			if err != nil {
				return err
			}
			txn, err := parseText(arg, text, kv.ParseTxn)
			if err != nil {
				return &usageError{err.Error()}
			}
			return call(cmd, onGroup(cmd, (*target).checkedKVGroup, func(ctx context.Context, g *client.Group) error {
				store := g.KV()
				if key, given := idempotencyKey(cmd); given {
					store = store.WithIdempotencyKey(key)
				}
				r, token, err := store.Transact(ctx, txn)
				if err != nil {
					return adviseRepeat(cmd, err)
				}
				return printReport(cmd, txn, r.Within(kv.MaxValueBytes), token.Number)
			}))
		},
	}
	return idempotencyFlag(cmd)
}

func printReport(cmd *cobra.Command, txn kv.Txn, r kv.Report, number uint64) error {
	o := kv.Outcome{Op: kv.OpTxn, OK: r.Held, Revision: r.Revision, Results: r.Results}
	if jsonOutput(cmd) {
		out, failed := outcomeJSON(o, number), []any{}
		for _, f := range r.Failed {
			failed = append(failed, map[string]any{"condition": f.Index + 1, "found": f.Found, "item": itemRowOf(f.Item)})
		}
		out["failed"] = failed
		printJSON(cmd.OutOrStdout(), out)
	} else if r.Held || len(txn.Else) > 0 {
		if _, err := fmt.Fprintln(cmd.OutOrStdout(), outcomeText(o)); err != nil {
			return err
		}
	}
	if r.Held || len(txn.Else) > 0 {
		return nil
	}
	var failed []string
	for _, f := range r.Failed {
		item := "does not exist"
		if f.Found {
			item = fmt.Sprintf("is %s at revision %d", printable(string(f.Item.Value)), f.Item.Revision)
		}
		failed = append(failed, fmt.Sprintf("condition %d does not hold: key %s %s", f.Index+1, printable(f.Item.Key), item))
	}
	why := cmp.Or(strings.Join(failed, "; "), "a condition does not hold")
	return &client.Error{Code: pb.CodeConflict, Message: "nothing was written: " + why}
}

func kvWatchCommand() *cobra.Command {
	var o client.WatchOptions
	cmd := &cobra.Command{
		Use: "watch [PREFIX]", Short: "Print the keys with a prefix, and then every change of them",
		Long: "Print the keys that begin with PREFIX, and then every change of them, until Ctrl-C. If a\n" +
			"node fails, the watch continues on another one. With --from, print only the changes after\n" +
			"the position where an earlier watch ended. If they are no longer kept, the error says so:\n" +
			"then begin without --from. With -o json each change has its position.",
		Example: "  diarchy kv watch user/\n  diarchy kv watch user/ --from now\n  diarchy kv watch -o json",
		Args:    between(nil, []string{"PREFIX"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			prefix := strings.Join(args, "")
			if err := kv.CheckQuery(kv.ListQuery(kv.List{Prefix: prefix})); err != nil {
				return &usageError{err.Error()}
			}
			if _, err := kv.ParsePosition(o.From); o.From != "" && err != nil {
				return &usageError{err.Error()}
			}
			return follow(cmd, onGroup(cmd, (*target).checkedKVGroup, func(ctx context.Context, g *client.Group) error {
				var last kv.Position
				for c, err := range g.KV().WatchPrefix(ctx, prefix, o) {
					if err != nil {
						if last != (kv.Position{}) && mayContinue(err) {
							fmt.Fprintf(cmd.ErrOrStderr(), "to continue: --from %s\n", last)
						}
						return unlessInterrupted(ctx, err)
					}
					last = c.Position
					if err := printChange(cmd, c, o.KeysOnly); err != nil {
						return err
					}
				}
				return nil
			}))
		},
	}
	cmd.Flags().StringVar(&o.From, "from", "", "continue after this position; 'now' skips the existing keys")
	allowEmpty(cmd, "from")
	cmd.Flags().BoolVar(&o.KeysOnly, "keys", false, "print keys without their values")
	return cmd
}

// mayContinue reports whether a watch's last position is still of use after an error.
func mayContinue(err error) bool {
	return !errors.Is(err, client.ErrCompacted) && !errors.Is(err, client.ErrOtherHistory) && !errors.Is(err, client.ErrNoSuchGroup)
}

func printChange(cmd *cobra.Command, c kv.Change, keysOnly bool) error {
	if jsonOutput(cmd) {
		row := struct {
			Change string `json:"change"`
			*itemRow
			Position string `json:"position,omitempty"`
		}{Change: c.Kind.String()}
		if c.Kind != kv.Progress {
			row.itemRow = new(itemRowOf(c.Item))
		}
		if c.Position != (kv.Position{}) {
			row.Position = c.Position.String()
		}
		printJSON(cmd.OutOrStdout(), row)
		return nil
	}
	text := ""
	switch {
	case c.Kind == kv.Progress:
		return nil
	case c.Removed():
		text = " " + c.Kind.String()
	case !keysOnly:
		text = " = " + printable(string(c.Item.Value))
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), printable(c.Item.Key)+text)
	return err
}
