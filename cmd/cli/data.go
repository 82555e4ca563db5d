package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// kvMachine is the name of the bundled key-value machine.
const kvMachine = "kv"

func proposeCommand(io stdio) *cobra.Command {
	var raw bool
	cmd := &cobra.Command{
		Use: "propose GROUP COMMAND", Short: "Send a command to a group",
		Long: "Send a command to a group and print its result. The state machine gets COMMAND as it\n" +
			"is; \"-\" reads it from standard input. If the result is deferred, this waits for up\n" +
			"to --timeout; then, or at Ctrl-C, it gives the call up. For a group of the bundled\n" +
			"key-value state machine, COMMAND is one of these, unless --raw is given:\n\n" + indent(kv.CommandUsage),
		Example: "  diarchy propose orders '{\"buy\": 3}'\n  diarchy propose kv 'txn if exists a; then put b 1'", Args: exactly("GROUP", "COMMAND"),
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := argument(io, args[1])
			if err != nil {
				return err
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				text := !raw && t.isKV(ctx, args[0])
				if text {
					if data, err = parseText(args[1], data, kv.ParseCommand); err != nil {
						return usageOf(err)
					}
				}
				r, err := sendCommand(ctx, cmd, t.Group(args[0]), data)
				if err != nil {
					return withByteOrderMark(err, data)
				}
				return printResult(cmd, r, text)
			})
		},
	}
	cmd.Flags().BoolVar(&raw, "raw", false, "send and print raw bytes, also for the key-value state machine")
	return targetFlags(idempotencyFlag(cmd))
}

func queryCommand(io stdio) *cobra.Command {
	var raw bool
	var level string
	cmd := &cobra.Command{
		Use: "query GROUP QUERY", Short: "Send a read-only query to a group",
		Long: "Send a read-only query to a group and print the result. The state machine gets QUERY\n" +
			"as it is; \"-\" reads it from standard input. For a group of the bundled key-value\n" +
			"state machine, QUERY is one of these, unless --raw is given:\n\n" + indent(kv.QueryUsage),
		Example: "  diarchy query orders total\n  diarchy query kv 'list prefix limit=10' --consistency stale", Args: exactly("GROUP", "QUERY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := argument(io, args[1])
			if err != nil {
				return err
			}
			consistency, err := parseConsistency(level)
			if err != nil {
				return err
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				text := !raw && t.isKV(ctx, args[0])
				if text {
					if data, err = parseText(args[1], data, kv.ParseQuery); err != nil {
						return usageOf(err)
					}
				}
				a, err := t.Group(args[0]).Query(ctx, data, readOptions(consistency))
				if err != nil {
					return withByteOrderMark(err, data)
				}
				return printAnswer(cmd, a, text)
			})
		},
	}
	cmd.Flags().BoolVar(&raw, "raw", false, "send and print raw bytes, also for the key-value state machine")
	readFlags(cmd, &level)
	return targetFlags(cmd)
}

// withByteOrderMark names the likely cause if a state machine has rejected bytes that begin with an editor's invisible mark.
// The CLI does not remove it, because the bytes may be binary.
func withByteOrderMark(err error, data []byte) error {
	isMark := func(mark string) bool { return bytes.HasPrefix(data, []byte(mark)) }
	if !errors.Is(err, client.ErrRefused) || !slices.ContainsFunc([]string{"\ufeff", "\xff\xfe", "\xfe\xff"}, isMark) {
		return err
	}
	return fmt.Errorf("%w; the input begins with a byte order mark: save it as UTF-8 without one", err)
}

// readFlags adds the flags of a command that reads.
func readFlags(cmd *cobra.Command, consistency *string) {
	cmd.Flags().String("zone", "", "read from a replica in this zone, if the group has one there that answers")
	allowEmpty(cmd, "zone")
	cmd.Flags().StringVar(consistency, "consistency", "linearizable", "consistency of the read: linearizable, leader or stale")
	complete(cmd, "consistency", "linearizable", "leader", "stale")
}

// readOptions sends a stale read to the node of --addr, so that an operator can look at one replica.
func readOptions(c client.Consistency) client.ReadOptions {
	return client.ReadOptions{Consistency: c, AtFirstAddress: true}
}

func parseConsistency(s string) (client.Consistency, error) {
	for _, c := range []client.Consistency{client.Linearizable, client.FromLeader, client.Stale} {
		if c.String() == s {
			return c, nil
		}
	}
	return 0, usagef("--consistency %q: expected linearizable, leader or stale", s)
}

// stdinBytesMax limits a command's size when it comes from standard input or a file.
const stdinBytesMax = 64 << 20

// argument returns an argument's bytes; "-" means standard input.
func argument(in stdio, arg string) ([]byte, error) {
	if arg != "-" {
		return []byte(arg), nil
	}
	b, err := io.ReadAll(io.LimitReader(in.in, stdinBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read standard input: %w", err)
	}
	if len(b) > stdinBytesMax {
		return nil, usagef("standard input has more than %d bytes", stdinBytesMax)
	}
	return b, nil
}

// parseText parses the bytes of an argument. Standard input may be a file from any editor.
func parseText[T any](arg string, data []byte, parse func(string) (T, error)) (parsed T, err error) {
	text := string(data)
	if arg == "-" {
		if text, err = textfile.Text(data); err != nil {
			return parsed, usagef("standard input: %s", err)
		}
	}
	return parse(text)
}

// usageOf returns a usage error if err says that a command or query cannot be parsed.
func usageOf(err error) error {
	if errors.Is(err, kv.ErrInvalid) {
		return &usageError{err.Error()}
	}
	return err
}

// isKV reports whether a group runs the key-value machine. It first asks only for the
// status of the node's own replica, because that is cheap. If that fails, it asks for the
// status of all replicas.
func (t *target) isKV(ctx context.Context, group string) bool {
	a, err := t.Group(group).LocalStatus(ctx)
	if err != nil || len(a.GetReplicas()) == 0 || a.GetReplicas()[0].GetMachine().GetName() == "" {
		if a, err = t.Group(group).Status(ctx); err != nil {
			return false
		}
	}
	for _, r := range a.GetReplicas() {
		if n := r.GetMachine().GetName(); n != "" {
			return n == kvMachine
		}
	}
	return a.GetInfo().GetSpec().GetMachine() == "builtin:"+kvMachine
}

func printResult(cmd *cobra.Command, r client.Result, text bool) error {
	if text {
		o, err := kv.DecodeOutcome(r.Value)
		if err != nil {
			return err
		}
		return printOutcome(cmd, o, r)
	}
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), withValue(r.Value, map[string]any{"number": r.Token.Number, "duplicate": r.Duplicate}))
		return nil
	}
	return printBytes(cmd, r.Value)
}

// printBytes prints b as a value, and adds a missing newline at the end. With --raw it changes nothing.
func printBytes(cmd *cobra.Command, b []byte) error {
	out := valueOutput(cmd)
	if raw, _ := cmd.Flags().GetBool("raw"); raw {
		out = rawOutput(cmd)
	} else if !bytes.HasSuffix(b, []byte("\n")) {
		b = append(b[:len(b):len(b)], '\n')
	}
	_, err := out.Write(b)
	return err
}

func printAnswer(cmd *cobra.Command, a client.Answer, text bool) error {
	switch {
	case text && len(a.Value) > 0 && kv.Op(a.Value[0]) == kv.OpList:
		items, more, err := kv.DecodeList(a.Value)
		if err != nil {
			return err
		}
		return printItems(cmd, items, more)
	case text:
		item, found, err := kv.DecodeItem(a.Value)
		if err != nil {
			return err
		}
		if !found {
			return errNoKey("the key")
		}
		return printItem(cmd, item)
	case jsonOutput(cmd):
		printJSON(cmd.OutOrStdout(), withValue(a.Value, map[string]any{"number": a.Token.Number, "time": a.Time, "age_ns": a.Age}))
		return nil
	}
	return printBytes(cmd, a.Value)
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return argument(stdio{in: f}, "-")
}
