package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

const refillLong = `Give a node that has lost its disk all its replicas back. Start it first, under its old name and
with an empty data directory. This runs 'diarchy group replace' for each group that still has a
replica on the lost disk. A group that fails does not hold up the others.

After an interruption or an error, run the command again: it continues.`

func nodeRefillCommand() *cobra.Command {
	return &cobra.Command{
		Use: "refill NODE", Short: "Give a node with a new disk all its replicas back", Long: refillLong,
		Example: "  diarchy node refill n3", Args: exactly("NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return follow(cmd, func(ctx context.Context, t *target) error { return refill(ctx, cmd, t, args[0]) })
		},
	}
}

func refill(ctx context.Context, cmd *cobra.Command, t *target, node string) error {
	h, err := t.awaitReturn(ctx, node)
	if err != nil {
		return err
	}
	var errs []error
	groups := []string{}
	for _, lost := range lostReplicas(h, node) {
		replace := func(ctx context.Context) error { return t.Group(lost.group).Replace(ctx, lost.node, node, false) }
		if err := t.whileMoving(ctx, cmd, lost.group, replace); err != nil {
			if errs = append(errs, fmt.Errorf("group %s: %w", lost.group, err)); ctx.Err() != nil {
				break
			}
		} else if groups = append(groups, lost.group); !jsonOutput(cmd) {
			fmt.Fprintf(cmd.OutOrStdout(), "the replica of %s is back\n", lost.group)
		}
	}
	if len(errs) > 0 {
		return refillFailure(errs)
	}
	return done(cmd, map[string]any{"node": node, "groups": groups}, "no replica is left on a lost disk of %s", node)
}

// refillFailure advises a repetition, unless all groups that have failed are on engines that cannot replace a replica.
func refillFailure(errs []error) error {
	if slices.ContainsFunc(errs, func(err error) bool { return !errors.Is(err, client.ErrUnsupported) }) {
		return &repeatable{inOneLine(errs), "the command again"}
	}
	return inOneLine(errs)
}

// awaitReturn returns the cluster's health once a node answers. A new one needs some seconds to take over its name.
func (t *target) awaitReturn(ctx context.Context, node string) (h service.ClusterHealth, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	err = pollError(ctx, surveyPause, func() (again bool, err error) {
		h, err = t.clusterHealth(ctx)
		switch i := slices.IndexFunc(h.Nodes, func(n service.NodeHealth) bool { return n.Name == node }); {
		case ctx.Err() != nil:
		case err != nil: // the node that was asked may be the new one
			return true, err
		case i < 0:
			return false, fmt.Errorf("no such node: %q; see 'diarchy members'", node)
		case h.Nodes[i].Reachable:
			return false, nil
		}
		return true, fmt.Errorf("node %s does not answer, and nothing was changed: start it, and repeat the command", node)
	})
	return h, err
}

// A lostReplica is on a node whose name another has taken over. The cluster calls that node NAME~ID.
type lostReplica struct{ group, node string }

// lostReplicas puts the system group first, because every move needs its quorum.
func lostReplicas(h service.ClusterHealth, node string) (lost []lostReplica) {
	for _, g := range h.Groups {
		for _, r := range g.Replicas {
			switch {
			case !strings.HasPrefix(r.Name, node+"~"):
			case g.Name == service.SystemGroup:
				lost = slices.Insert(lost, 0, lostReplica{g.Name, r.Name})
			default:
				lost = append(lost, lostReplica{g.Name, r.Name})
			}
		}
	}
	return lost
}
