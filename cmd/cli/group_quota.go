package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
	"github.com/diarchy/diarchy/internal/node/health"
)

func groupQuotaCommand() *cobra.Command {
	return &cobra.Command{
		Use: "quota GROUP [SIZE]", Short: "Show, set or remove the limit on the size of a group's state",
		Long: "Limit the size of a group's state, or remove the limit with 'none'. The group refuses commands\n" +
			"that would grow its state beyond SIZE. It still reads, and executes commands that delete or\n" +
			"shrink data. Without SIZE, show the quota and the size of the state.",
		Example: "  diarchy group quota orders\n  diarchy group quota orders 2GiB\n  diarchy group quota orders none", Args: between([]string{"GROUP"}, []string{"SIZE"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				return call(cmd, func(ctx context.Context, t *target) error { return showQuota(ctx, cmd, t, args[0]) })
			}
			quota, err := parseQuota(args[1])
			if err != nil {
				return err
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				g := t.Group(args[0])
				if err := g.SetQuota(ctx, quota); err != nil {
					return err
				}
				value := map[string]any{"group": args[0], "quota": quota}
				if quota == 0 {
					return done(cmd, value, "group %s has no quota", args[0])
				}
				s, _ := g.Status(ctx) // the quota is set, whether or not the size can be shown
				if u := groupUsage(s); u.Counted && u.Quota == quota {
					return done(cmd, value, "group %s has a new quota: its state has %s", args[0], health.DescribeUsage(u))
				}
				return done(cmd, value, "group %s has a quota of %s", args[0], args[1])
			})
		},
	}
}

func showQuota(ctx context.Context, cmd *cobra.Command, t *target, group string) error {
	s, err := t.Group(group).Status(ctx)
	if err != nil {
		return err
	}
	u := groupUsage(s)
	u.Quota = s.GetInfo().GetSpec().GetQuota() // the catalogue knows it even if no replica answers
	value, text := map[string]any{"group": group, "quota": u.Quota}, "no quota"
	if u.Quota > 0 {
		text = fmt.Sprintf("a quota of %d bytes", u.Quota)
	}
	if u.Counted {
		value["size"], text = u.Size, text+": its state has "+health.DescribeUsage(u)
	}
	return done(cmd, value, "group %s has %s", group, text)
}

// parseQuota returns 0 for "none". It refuses the size 0, which could as well mean "no data".
func parseQuota(text string) (int64, error) {
	if text == "none" {
		return 0, nil
	}
	bytes, err := bytesize.Parse(text)
	switch {
	case err != nil:
		return 0, usagef("%q is no quota: %s; none removes the quota", text, err)
	case bytes == 0:
		return 0, usagef("%q is no quota: expected a size above 0, such as 2GiB, or none", text)
	}
	return bytes, nil
}

// groupUsage returns the size and the quota of a group.
func groupUsage(a *pb.GroupStatusResponse) service.Usage {
	u := a.GetUsage()
	return service.Usage{Counted: u.GetCounted(), Size: u.GetSize(), Quota: u.GetQuota()}
}
