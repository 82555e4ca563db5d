package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/spf13/cobra"
)

func membersCommand(stdio) *cobra.Command {
	return targetFlags(&cobra.Command{
		Use: "members", Short: "List the gossip pool: name, address, status, groups, version",
		Example: "  diarchy members\n  diarchy members -o json",
		Args:    exactly(),
		RunE:    withMembers(printMembers),
	})
}

// withMembers returns the RunE function of a command that prints data about the members of
// the gossip pool.
func withMembers(print func(*cobra.Command, []*pb.PoolMember) error) func(*cobra.Command, []string) error {
	return calling(func(ctx context.Context, cmd *cobra.Command, t *target, _ []string) error {
		members, err := t.Members(ctx)
		if err != nil {
			return err
		}
		return print(cmd, members)
	})
}

func printMembers(cmd *cobra.Command, members []*pb.PoolMember) error {
	type row struct {
		Name    string   `json:"name"`
		ID      string   `json:"id"`
		Addr    string   `json:"addr"`
		Status  string   `json:"status"`
		Groups  []string `json:"groups"`
		Version string   `json:"version"`
		// Expires is the day on which the certificate or its authority expires, whichever is
		// sooner; "" without TLS.
		Expires string `json:"certificate_expires,omitempty"`
	}
	headings := []string{"NAME", "ADDRESS", "STATUS", "GROUPS", "VERSION", "ID"}
	secure := slices.ContainsFunc(members, func(m *pb.PoolMember) bool { return m.GetCertificate() != nil })
	if secure {
		headings = append(headings, "CERTIFICATE EXPIRES")
	}
	value, rows := make([]row, 0, len(members)), [][]string{}
	for _, m := range members {
		expires := dateOf(usableUntil(m.GetCertificate()))
		value = append(value, row{m.GetName(), m.GetId(), m.GetAddr(), m.GetStatus(), m.GetGroups(), m.GetVersion(), expires})
		r := []string{m.GetName(), m.GetAddr(), m.GetStatus(), orDash(strings.Join(m.GetGroups(), ",")), orDash(m.GetVersion()), m.GetId()}
		if secure {
			r = append(r, expiryText(usableUntil(m.GetCertificate()), time.Now()))
		}
		rows = append(rows, r)
	}
	return table(cmd, value, headings, rows)
}

// usableUntil returns the time at which a certificate or its authority expires, whichever is
// sooner.
func usableUntil(c *pb.Certificate) int64 { return min(c.GetExpires(), c.GetAuthorityExpires()) }

// expiryText returns the date of a time in Unix seconds, with the remaining days if there
// are less than 30.
func expiryText(unix int64, now time.Time) string {
	left := time.Unix(unix, 0).Sub(now)
	switch days := int(left / (24 * time.Hour)); {
	case unix == 0:
		return "-"
	case left <= 0:
		return dateOf(unix) + " (EXPIRED)"
	case days < 30:
		return fmt.Sprintf("%s (in %d days)", dateOf(unix), days)
	}
	return dateOf(unix)
}

func joinCommand(stdio) *cobra.Command {
	return targetFlags(&cobra.Command{
		Use: "join ADDRESS…", Short: "Make the node join other nodes by their gossip addresses",
		Long:    "Make the node join other nodes by their gossip addresses. It tries them once; the\naddresses in its configuration (gossip.join) it keeps retrying.",
		Example: "  diarchy join n2.internal:7946",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usagef("'%s' needs ADDRESS", cmd.CommandPath())
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := oneAddress(cmd, "'diarchy join'"); err != nil {
				return err
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				n, err := t.Join(ctx, args...)
				if err != nil {
					return err
				}
				return done(cmd, map[string]int{"joined": n}, "%d of %d addresses answered", n, len(args))
			})
		},
	})
}

func leaveCommand(stdio) *cobra.Command {
	return targetFlags(&cobra.Command{
		Use: "leave", Short: "Make the node leave the gossip pool and stop",
		Long: "Make the node transfer its leaderships, leave the gossip pool and stop. Its replicas\n" +
			"stay members of their groups, and it resumes when it is started again. To take it\n" +
			"out of the cluster permanently, use 'diarchy node drain'.",
		Example: "  diarchy leave --addr n3.internal:7960",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := oneAddress(cmd, "'diarchy leave'"); err != nil {
				return err
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				warnOfLeaving(ctx, cmd, t)
				if err := t.Leave(ctx); err != nil {
					return err
				}
				return done(cmd, map[string]bool{"leaving": true}, "the node at %s is leaving", t.addr)
			})
		},
	})
}

// warnOfLeaving prints a warning if groups lose their quorum when the node stops. If the
// cluster does not answer in time, it prints nothing.
func warnOfLeaving(ctx context.Context, cmd *cobra.Command, t *target) {
	ctx, cancel := context.WithTimeout(ctx, min(t.timeout/2, 3*time.Second))
	defer cancel()
	self, err := t.Status(ctx)
	if err != nil {
		return
	}
	s, err := t.ReleaseStatus(ctx)
	if err != nil {
		return
	}
	for _, n := range s.GetNodes() {
		if n.GetId() == self.GetNode().GetId() && len(n.GetNeededBy()) > 0 {
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: without this node these groups have no quorum, and take no commands until it or another member is back: %s\n",
				someOf(n.GetNeededBy()))
		}
	}
}

func forceLeaveCommand(stdio) *cobra.Command {
	return targetFlags(&cobra.Command{
		Use: "force-leave NODE", Short: "Remove a failed node from the gossip pool",
		Long:    "If a node has failed permanently, remove it from the gossip pool. Its replicas stay\nmembers of their groups: 'diarchy group replace GROUP OLD NEW' moves them.",
		Example: "  diarchy force-leave n3",
		Args:    exactly("NODE"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			if err := t.ForceLeave(ctx, args[0]); err != nil {
				return err
			}
			return done(cmd, map[string]string{"gone": args[0]}, "%s is removed from the gossip pool", args[0])
		}),
	})
}
