package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
)

func kvCommand(io stdio) *cobra.Command {
	cmd := parent(&cobra.Command{
		Use: "kv", Short: "Read and write the bundled key-value store",
		Example: "  diarchy kv put greeting hello\n  diarchy kv get greeting\n  diarchy kv list",
	}, kvPutCommand(io), kvGetCommand(), kvDeleteCommand(), kvCASCommand(io), kvListCommand(), kvTxnCommand(io), kvWatchCommand())
	cmd.PersistentFlags().StringP("group", "g", "", "the group (default: the group named kv, or the only key-value group)")
	keyBase64Flag(cmd)
	return targetFlags(cmd)
}

// kvGroup returns the group that a kv command is for. Without --group it is the group "kv", or
// else the only key-value group. If there are several, kvGroup returns an error, since a guess
// could write to the wrong group.
func (t *target) kvGroup(ctx context.Context, cmd *cobra.Command) (string, error) {
	if g, _ := cmd.Flags().GetString("group"); g != "" {
		return g, nil
	}
	const usual = "kv"
	groups, err := t.Groups(ctx)
	if err != nil {
		return usual, nil // the command itself will report the error
	}
	var names []string
	for _, g := range groups {
		name := g.GetSpec().GetName()
		if name == usual {
			return usual, nil
		}
		if !g.GetSystem() && t.isKV(ctx, name) {
			names = append(names, name)
		}
	}
	switch len(names) {
	case 0:
		return usual, nil
	case 1:
		return names[0], nil
	}
	return "", usagef("there are %d groups of the key-value machine (%s): say which with --group", len(names), strings.Join(names, ", "))
}

// onGroup returns an argument for the functions "call" and "follow": a function that finds the
// group and calls f with it.
func onGroup(cmd *cobra.Command, choose groupChoice, f func(context.Context, *client.Group) error) func(context.Context, *target) error {
	return func(ctx context.Context, t *target) error {
		group, err := choose(t, ctx, cmd)
		if err != nil {
			return err
		}
		return f(ctx, t.Group(group))
	}
}

// groupChoice is target.kvGroup or target.checkedKVGroup.
type groupChoice func(*target, context.Context, *cobra.Command) (string, error)

// checkKey returns a usage error for an invalid key, before anything is sent.
func checkKey(key string) error {
	if err := kv.CheckKey(key); err != nil {
		return &usageError{err.Error()}
	}
	return nil
}

// change sends one command to the key-value group and prints the result.
func change(cmd *cobra.Command, command []byte) error {
	if err := kv.CheckCommand(command); err != nil {
		return &usageError{err.Error()}
	}
	return call(cmd, onGroup(cmd, (*target).checkedKVGroup, func(ctx context.Context, g *client.Group) error {
		r, err := sendCommand(ctx, cmd, g, command)
		if err != nil {
			return err
		}
		return printResult(cmd, r, true)
	}))
}

func kvPutCommand(io stdio) *cobra.Command {
	var ttl time.Duration
	var file string
	cmd := &cobra.Command{
		Use: "put KEY VALUE", Short: "Set a key",
		Long:    "Set a key. If VALUE is \"-\" it is read from standard input; --file reads it from a file.",
		Example: "  diarchy kv put greeting hello\n  diarchy kv put lease me --ttl 30s\n  diarchy kv put picture --file cat.jpg",
		Args:    between([]string{"KEY"}, []string{"VALUE"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkKey(args[0]); err != nil {
				return err
			}
			value, err := valueOf(io, args[1:], file)
			if err != nil {
				return err
			}
			if ttl < 0 {
				return usagef("--ttl %s: expected more than 0", ttl)
			}
			return change(cmd, kv.Put(args[0], value, ttl))
		},
	}
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "delete the key after this long")
	cmd.Flags().StringVar(&file, "file", "", "read the value from a file")
	return idempotencyFlag(cmd)
}

// valueOf reads a value from an argument, a file or standard input.
func valueOf(io stdio, args []string, file string) ([]byte, error) {
	switch {
	case len(args) == 1 && file != "":
		return nil, usagef("VALUE and --file are both given: keep one")
	case file != "":
		return readFile(file)
	case len(args) == 1:
		return argument(io, args[0])
	}
	return nil, usagef("'diarchy kv put' needs VALUE or --file")
}

func kvGetCommand() *cobra.Command {
	var level string
	var watch bool
	cmd := &cobra.Command{
		Use: "get KEY", Short: "Read a key",
		Long:    "Print a key's value. The exit code is 1 if the key does not exist. With --watch, print\nthe value now and after each change, until Ctrl-C.",
		Example: "  diarchy kv get greeting\n  diarchy kv get greeting --consistency stale -o json\n  diarchy kv get greeting --watch",
		Args:    exactly("KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			consistency, err := parseConsistency(level)
			if err != nil {
				return err
			}
			if err := checkKey(args[0]); err != nil {
				return err
			}
			if watch {
				return watchKey(cmd, args[0])
			}
			return call(cmd, onGroup(cmd, (*target).kvGroup, func(ctx context.Context, g *client.Group) error {
				item, found, _, err := g.KV().Get(ctx, args[0], readOptions(consistency))
				if err != nil {
					return err
				}
				if !found {
					return errNoKey(fmt.Sprintf("key %q", args[0]))
				}
				return printItem(cmd, item)
			}))
		},
	}
	readFlags(cmd, &level)
	cmd.Flags().BoolVar(&watch, "watch", false, "keep running and print the value after each change")
	return cmd
}

// checkedKVGroup is kvGroup, but fails unless the group runs the key-value machine. Another machine must not
// get its commands.
func (t *target) checkedKVGroup(ctx context.Context, cmd *cobra.Command) (string, error) {
	group, err := t.kvGroup(ctx, cmd)
	if err != nil || t.isKV(ctx, group) {
		return group, err
	}
	s, err := t.Group(group).Status(ctx)
	if err != nil {
		return "", err
	}
	return "", &client.Error{Code: pb.CodeInvalid, Message: fmt.Sprintf("group %s runs machine %s, not the key-value machine: use 'diarchy propose' and 'diarchy query'", group, s.GetInfo().GetSpec().GetMachine())}
}

// watchKey prints a key now and after each change.
func watchKey(cmd *cobra.Command, key string) error {
	return follow(cmd, onGroup(cmd, (*target).kvGroup, func(ctx context.Context, g *client.Group) error {
		for e, err := range g.KV().Watch(ctx, key) {
			if err != nil {
				return unlessInterrupted(ctx, err)
			}
			if err := printWatched(cmd, key, e.Item, e.Found); err != nil {
				return err
			}
		}
		return nil
	}))
}

func printWatched(cmd *cobra.Command, key string, item kv.Item, found bool) error {
	if found {
		return printItem(cmd, item)
	}
	return done(cmd, struct {
		keyJSON
		Found bool `json:"found"`
	}{keyJSON: keyJSONOf(key)}, "(key %q is not there)", key)
}

func kvCASCommand(io stdio) *cobra.Command {
	var ttl time.Duration
	cmd := &cobra.Command{
		Use: "cas KEY REVISION VALUE", Short: "Set a key if it has a given revision (compare and set)",
		Long:    "Set a key if its revision is REVISION, which 'kv get -o json' prints. REVISION 0 means\nthat the key must not exist. If the revision differs, the exit code is 1 and the error\nnames the current one.",
		Example: "  diarchy kv cas greeting 7 goodbye\n  diarchy kv cas lock 0 mine --ttl 10s", Args: exactly("KEY", "REVISION", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkKey(args[0]); err != nil {
				return err
			}
			revision, err := strconv.ParseUint(args[1], 10, 64)
			if err != nil {
				return usagef("REVISION %q: expected a number, or 0 for a key that does not exist", args[1])
			}
			value, err := argument(io, args[2])
			if err != nil {
				return err
			}
			return change(cmd, kv.CAS(args[0], revision, value, ttl))
		},
	}
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "delete the key after this long")
	return idempotencyFlag(cmd)
}

func kvListCommand() *cobra.Command {
	var level, after string
	var limit int
	var keysOnly bool
	cmd := &cobra.Command{
		Use: "list [PREFIX]", Short: "List keys in order",
		Long:    "Print all keys that begin with PREFIX, in order. A long list takes several reads, so it may\nshow writes that happen meanwhile.",
		Example: "  diarchy kv list\n  diarchy kv list user/ --limit 10 --keys", Args: between(nil, []string{"PREFIX"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			consistency, err := parseConsistency(level)
			if err != nil {
				return err
			}
			if limit < 0 {
				return usagef("--limit %d: expected a number of keys", limit)
			}
			q := kv.List{Prefix: strings.Join(args, ""), After: after, KeysOnly: keysOnly}
			if err := kv.CheckQuery(kv.ListQuery(q)); err != nil {
				return &usageError{err.Error()}
			}
			return call(cmd, onGroup(cmd, (*target).kvGroup, func(ctx context.Context, g *client.Group) error {
				items, more, err := listPages(q, limit, func(page kv.List) ([]kv.Item, bool, error) {
					return g.KV().List(ctx, page, readOptions(consistency))
				})
				if err != nil {
					return err
				}
				return printItems(cmd, items, more)
			}))
		},
	}
	readFlags(cmd, &level)
	cmd.Flags().IntVar(&limit, "limit", 0, "print at most so many keys (default: all)")
	cmd.Flags().StringVar(&after, "after", "", "list only keys after this one")
	allowEmpty(cmd, "after")
	cmd.Flags().BoolVar(&keysOnly, "keys", false, "print keys without their values")
	return cmd
}

// listPages reads one page after another, until it has all keys, or "limit" unless that is 0.
func listPages(q kv.List, limit int, read func(kv.List) ([]kv.Item, bool, error)) (items []kv.Item, more bool, _ error) {
	for {
		q.Limit = kv.MaxListItems
		if limit > 0 {
			q.Limit = min(q.Limit, limit-len(items))
		}
		page, more, err := read(q)
		if err != nil {
			return nil, false, err
		}
		items = append(items, page...)
		if !more || len(items) == limit {
			return items, more, nil
		}
		q.After = items[len(items)-1].Key
	}
}

func errNoKey(what string) error {
	return &client.Error{Code: pb.CodeNotFound, Message: what + " is not there"}
}

type itemRow struct {
	keyJSON
	Value    string     `json:"value,omitempty"`
	Bytes    []byte     `json:"bytes,omitempty"`
	Revision uint64     `json:"revision"`
	Expires  *time.Time `json:"expires,omitempty"`
}

// itemRowOf converts a key and its value for printing. A value that is not valid UTF-8 goes
// into the field Bytes, which JSON shows as base64.
func itemRowOf(i kv.Item) itemRow {
	r := itemRow{keyJSON: keyJSONOf(i.Key), Revision: i.Revision}
	if utf8.Valid(i.Value) {
		r.Value = string(i.Value)
	} else {
		r.Bytes = i.Value
	}
	if i.Expires != 0 {
		r.Expires = new(time.Unix(0, i.Expires))
	}
	return r
}

func printItem(cmd *cobra.Command, item kv.Item) error {
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), itemRowOf(item))
		return nil
	}
	_, err := fmt.Fprintf(valueOutput(cmd), "%s\n", item.Value)
	return err
}

func printItems(cmd *cobra.Command, items []kv.Item, more bool) error {
	if jsonOutput(cmd) {
		value := make([]itemRow, len(items))
		for n, i := range items {
			value[n] = itemRowOf(i)
		}
		printJSON(cmd.OutOrStdout(), map[string]any{"items": value, "more": more})
		return nil
	}
	rows := make([][]string, len(items))
	for n, i := range items {
		rows[n] = []string{printable(i.Key), printable(string(i.Value)), strconv.FormatUint(i.Revision, 10)}
	}
	if err := writeTable(cmd.OutOrStdout(), []string{"KEY", "VALUE", "REVISION"}, rows); err != nil {
		return err
	}
	if more {
		fmt.Fprintf(cmd.ErrOrStderr(), "there are more: --after %s\n", keyArgument(cmd, items[len(items)-1].Key))
	}
	return nil
}

// printable quotes unprintable text and cuts long text, so that a table stays readable.
func printable(s string) string {
	const width = 64
	needsEscape := func(r rune) bool { return r == '"' || r == '\\' || !strconv.IsPrint(r) }
	if s == "" || !utf8.ValidString(s) || strings.ContainsFunc(s, needsEscape) {
		s = strconv.Quote(quotedWithin(s, width))
	}
	if start := firstRunes(s, width); start != s {
		return start + "…"
	}
	return s
}

// quotedWithin returns a start of s that still fills the width when it is quoted.
func quotedWithin(s string, width int) string {
	end := 0
	for end < len(s) && width > 0 {
		r, size := utf8.DecodeRuneInString(s[end:])
		if r == utf8.RuneError && size == 1 {
			width -= len(`\xff`)
		} else {
			width--
		}
		end += size
	}
	return s[:end]
}

func firstRunes(s string, n int) string {
	for i := range s {
		if n == 0 {
			return s[:i]
		}
		n--
	}
	return s
}

func printOutcome(cmd *cobra.Command, o kv.Outcome, r client.Result) error {
	fields := outcomeJSON(o, r.Token.Number)
	if _, given := idempotencyKey(cmd); given {
		fields["duplicate"] = r.Duplicate
	}
	return done(cmd, fields, "%s", outcomeText(o))
}

func outcomeJSON(o kv.Outcome, number uint64) map[string]any {
	m := map[string]any{"op": o.Op.String(), "ok": o.OK, "revision": o.Revision, "number": number}
	switch o.Op {
	case kv.OpAdd, kv.OpAppend:
		m["result"] = o.Number
	case kv.OpGet:
		m["item"] = itemRowOf(o.Item)
	case kv.OpTxn:
		results := []any{}
		for _, r := range o.Results {
			results = append(results, outcomeJSON(r, number))
		}
		m["results"] = results
	}
	return m
}

func outcomeText(o kv.Outcome) string {
	switch {
	case o.Op == kv.OpTxn:
		lines := []string{fmt.Sprintf("transaction: guards held: %t, revision %d", o.OK, o.Revision)}
		for _, r := range o.Results {
			lines = append(lines, "  "+outcomeText(r))
		}
		return strings.Join(lines, "\n")
	case o.Op == kv.OpGet && o.OK:
		return fmt.Sprintf("%s = %s (revision %d)", printable(o.Item.Key), printable(string(o.Item.Value)), o.Item.Revision)
	case o.Op == kv.OpGet:
		return "the key is not there"
	case o.Op == kv.OpDelete && !o.OK:
		return "there was nothing to delete"
	case o.Op == kv.OpAdd:
		return fmt.Sprintf("%d (revision %d)", o.Number, o.Revision)
	case o.Op == kv.OpAppend:
		return fmt.Sprintf("%d bytes (revision %d)", o.Number, o.Revision)
	}
	return fmt.Sprintf("revision %d", o.Revision)
}

func indent(text string) string { return "  " + strings.ReplaceAll(text, "\n", "\n  ") }
