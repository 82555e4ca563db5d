package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/base/text/rewind"
)

// warnOfRewind names the consumers that a restore or revert would stop, if the group answers soon.
func (t *target) warnOfRewind(ctx context.Context, cmd *cobra.Command, group string) {
	if jsonOutput(cmd) { // standard error gets the refusal
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(t.timeout, 2*time.Second))
	defer cancel()
	list, _ := t.Group(group).Consumers(ctx)
	for _, c := range list {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: this would stop consumer %s until you resume it: it may have delivered events that the group would lose\n", c.Name)
	}
}

// reportRewound names the consumers that a restore, revert or recovery of these groups has stopped.
func (t *target) reportRewound(ctx context.Context, cmd *cobra.Command, groups ...string) {
	ctx, cancel := context.WithTimeout(ctx, min(t.timeout, defaultTimeout))
	defer cancel()
	lists, errs := make([][]*pb.Consumer, len(groups)), make([]error, len(groups))
	var asking errgroup.Group
	asking.SetLimit(16)
	for i, group := range groups {
		if group != service.SystemGroup {
			asking.Go(func() error {
				lists[i], errs[i] = t.Group(group).Consumers(ctx)
				return nil
			})
		}
	}
	_ = asking.Wait()
	for i, group := range groups {
		writeRewound(cmd.ErrOrStderr(), group, lists[i])
		if err := errs[i]; err != nil && !errors.Is(err, client.ErrUnsupported) { // such a cluster has no consumers
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: if group %s has consumers, they have stopped; 'diarchy consumer list %[1]s' has failed: %v\n", group, err)
		}
	}
}

func writeRewound(w io.Writer, group string, list []*pb.Consumer) {
	for _, c := range list {
		if c.Rewound {
			fmt.Fprintf(w, "warning: consumer %s of group %s has stopped. %s\n", c.Name, group, rewind.Advice(group, c.Name, c.Survived, c.NeedsRebuild))
		}
	}
}

func restoredGroups(outcomes []backup.Outcome) (groups []string) {
	for _, g := range outcomes {
		if g.Result == backup.Restored {
			groups = append(groups, g.Name)
		}
	}
	return groups
}
