package cli

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// completeWithin is short because the user is waiting at the shell prompt.
const completeWithin = time.Second

// completer asks the cluster for all names of one kind, such as the names of its groups. Each name may have a
// description after a tab.
type completer func(ctx context.Context, t *target) ([]string, error)

func offerGroups(ctx context.Context, t *target) ([]string, error) {
	groups, err := t.Groups(ctx)
	var out []string
	for _, g := range groups {
		if s := g.GetSpec(); !g.GetSystem() {
			out = append(out, s.GetName()+"\t"+s.GetMachine()+" on "+s.GetEngine())
		}
	}
	return out, err
}

func offerNodes(ctx context.Context, t *target) ([]string, error) {
	nodes, err := t.Nodes(ctx)
	var out []string
	for _, n := range nodes {
		out = append(out, n.GetName()+"\t"+n.GetClientAddr())
	}
	return out, err
}

// offerPlugins returns the names of the node's plugins, as NAME or NAME@VERSION.
func offerPlugins(ctx context.Context, t *target) ([]string, error) {
	plugins, err := t.Plugins(ctx)
	var out []string
	for _, p := range plugins {
		name := p.GetName()
		if v := p.GetVersion(); v != "" {
			name += "@" + v
		}
		out = append(out, name)
	}
	return out, err
}

func offerMachines(ctx context.Context, t *target) ([]string, error) {
	out := builtinNames()
	plugins, err := t.Plugins(ctx)
	for _, p := range plugins {
		if name := "plugin:" + p.GetName(); !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out, err
}

// These maps have the functions that complete arguments and flags. The key of an argument is its
// name in usage lines, such as GROUP.
var (
	argumentOffers = map[string]completer{"GROUP": offerGroups, "NODE": offerNodes, "OLD": offerNodes, "NEW": offerNodes}
	flagOffers     = map[string]completer{
		"group": offerGroups, "confirm": offerGroups, "node": offerNodes, "machine": offerMachines, "plugin": offerPlugins, "upgrade": offerPlugins,
	}
)

// completeNames makes the shell complete names of groups, nodes and machines.
func completeNames(cmd *cobra.Command) {
	if cmd.Flag("addr") == nil {
		return
	}
	for name, o := range flagOffers {
		if cmd.LocalFlags().Lookup(name) != nil {
			_ = cmd.RegisterFlagCompletionFunc(name, func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
				return completions(cmd, o, typed)
			})
		}
	}
	arguments := strings.Fields(cmd.Use)[1:]
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(arguments) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		word := strings.Trim(arguments[len(args)], "[]")
		if o := argumentOffers[word]; o != nil {
			return completions(cmd, o, typed)
		}
		if word == "ENGINE" {
			return engineNames(), cobra.ShellCompDirectiveNoFileComp
		}
		if word == "FILE" || word == "PATH" {
			return nil, cobra.ShellCompDirectiveDefault
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
}

// completions asks the node for completions. It returns none if the node cannot be reached.
func completions(cmd *cobra.Command, o completer, typed string) ([]string, cobra.ShellCompDirective) {
	var out []string
	t, err := targetOf(cmd)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer func() { _ = t.Close() }() // reach may replace t.Client
	ctx, cancel := context.WithTimeout(cmd.Context(), completeWithin)
	defer cancel()
	if t.reach(ctx) == nil {
		out, _ = o(ctx, t)
	}
	out = slices.DeleteFunc(out, func(s string) bool { return !strings.HasPrefix(s, typed) })
	return out, cobra.ShellCompDirectiveNoFileComp
}
