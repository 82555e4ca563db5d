package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

const groupShrinkLong = `Reclaim the disk space that a state machine's file has kept after many deletes.

One replica at a time takes a snapshot, and loads it into a new file while its state machine runs on.
Then the state machine restarts on the new file, and the old one is deleted. So a node needs space for both.
The leader comes last, and hands over before its restart. With NODE, only that replica shrinks.

The command stops at the first replica that fails. It is safe to interrupt it, and to run it again.
Without --timeout, it waits for each replica as long as that answers.`

func groupShrinkCommand() *cobra.Command {
	return &cobra.Command{
		Use: "shrink GROUP [NODE]", Short: "Make the file of a state machine on SQLite smaller, after many deletes", Long: groupShrinkLong,
		Example: "  diarchy group shrink orders\n  diarchy group shrink orders n2", Args: between([]string{"GROUP"}, []string{"NODE"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			return follow(cmd, func(ctx context.Context, t *target) error {
				shrunk, err := t.shrinkGroup(ctx, cmd, args[0], args[1:])
				if len(shrunk) > 0 && jsonOutput(cmd) {
					printJSON(cmd.OutOrStdout(), shrunk)
				}
				return err
			})
		},
	}
}

type shrunkReplica struct {
	Node        string `json:"node"`
	BytesBefore int64  `json:"bytes_before"`
	BytesAfter  int64  `json:"bytes_after"`
}

// shrinkGroup takes all replicas if no nodes are given.
func (t *target) shrinkGroup(ctx context.Context, cmd *cobra.Command, group string, nodes []string) (shrunk []shrunkReplica, _ error) {
	g := t.Group(group)
	if len(nodes) == 0 {
		limited, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		s, err := g.Status(limited)
		if err != nil {
			return nil, err
		}
		if nodes = leaderLast(s); len(nodes) == 0 {
			return nil, fmt.Errorf("no replica answers: see 'diarchy group status %s'", group)
		}
	}
	for _, node := range nodes {
		var sizes *pb.ShrinkResponse
		err := t.whileAnswering(ctx, group, node, func(ctx context.Context) (err error) {
			sizes, err = g.Shrink(ctx, node)
			return err
		})
		if err != nil {
			return shrunk, fmt.Errorf("the replica on %s: %w", node, err)
		}
		r := shrunkReplica{node, sizes.GetBytesBefore(), sizes.GetBytesAfter()}
		shrunk = append(shrunk, r)
		if !jsonOutput(cmd) {
			fmt.Fprintf(cmd.OutOrStdout(), "%s: %s before, %s now\n", node, bytesText(r.BytesBefore), bytesText(r.BytesAfter))
		}
	}
	return shrunk, nil
}

// leaderLast makes the leadership move only once.
func leaderLast(s *pb.GroupStatusResponse) []string {
	var followers, leader []string
	for _, r := range s.GetReplicas() {
		if r.GetNode() == s.GetLeader() {
			leader = append(leader, r.GetName())
		} else {
			followers = append(followers, r.GetName())
		}
	}
	return append(followers, leader...)
}
