package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/termination"
	"github.com/spf13/cobra"
)

const canTerminateLong = `Check whether a node's server may be terminated, and its disk with it. If not, print why, and
exit with 1. The answer is no while a voter of any group does not work, a replica is moving,
a group would lose its quorum or its last copy, or the cluster cannot tell.

With --reserve, a yes makes the answer no for every other node during that time, so two
rollouts cannot each terminate a server. The server must be down before the time ends.
This needs admin rights. --release ends a reservation early.

The probe /readyz/terminate gives the same answer for its own node, and reserves nothing.`

// surveyPause is the time between two requests for the cluster's health, each of which asks every node.
const surveyPause = time.Second

func nodeCanTerminateCommand() *cobra.Command {
	var wait, release bool
	var reserve time.Duration
	cmd := &cobra.Command{
		Use: "can-terminate [NODE]", Short: "Check whether a rollout may terminate a node's server", Long: canTerminateLong,
		Example: "  diarchy node can-terminate n3 --reserve 5m --wait --timeout 1h\n  diarchy node can-terminate --self",
		RunE: func(cmd *cobra.Command, args []string) error {
			switch reserves := cmd.Flags().Changed("reserve"); {
			case release && (reserves || wait):
				return usagef("--release takes neither --reserve nor --wait")
			case reserves && (reserve < time.Second || reserve > service.ReservationMax):
				return usagef("--reserve %s: expected 1s to %s", reserve, service.ReservationMax)
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				node, name, err := t.chosenNode(ctx, args)
				if err != nil {
					return err
				}
				if release {
					return t.releaseTermination(ctx, cmd, node, name)
				}
				earlier, err := t.approveTermination(ctx, node, reserve, wait)
				if err != nil {
					return fmt.Errorf("do not terminate %s: %s", name, err)
				}
				t.warnOfLostReverts(ctx, cmd.ErrOrStderr(), node)
				if left := time.Until(earlier).Truncate(time.Second); reserve > 0 && left > reserve {
					return done(cmd, map[string]string{"can_terminate": name, "reserved": left.String()},
						"%s may be terminated within %s: its earlier reservation stays, unless you end it with --release", name, left)
				}
				if reserve > 0 {
					return done(cmd, map[string]string{"can_terminate": name, "reserved": reserve.String()}, "%s may be terminated within %s", name, reserve)
				}
				return done(cmd, map[string]string{"can_terminate": name}, "%s may be terminated", name)
			})
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the answer is yes, for at most --timeout")
	cmd.Flags().DurationVar(&reserve, "reserve", 0, "after a yes, approve no other node for this long; at most 1h")
	cmd.Flags().BoolVar(&release, "release", false, "only end the node's reservation")
	return nodeOrSelf(cmd)
}

func (t *target) releaseTermination(ctx context.Context, cmd *cobra.Command, node, name string) error {
	before, err := t.clusterHealth(ctx)
	if err != nil {
		return err
	}
	if err := t.ReleaseTermination(ctx, node); err != nil {
		return err
	}
	result := map[string]string{"released": name}
	if reservedFor(before, node) == 0 {
		return done(cmd, result, "%s had no reservation", name)
	}
	return done(cmd, result, "released the reservation of %s", name)
}

func reservedFor(h service.ClusterHealth, node string) time.Duration {
	for _, n := range h.Nodes {
		if n.Name == node || string(n.ID) == node {
			return n.ReservedFor
		}
	}
	return 0
}

// approveTermination fails if a server must not be terminated. It returns when the node's earlier reservation ends, if it has one.
func (t *target) approveTermination(ctx context.Context, node string, reserve time.Duration, wait bool) (earlier time.Time, err error) {
	err = pollError(ctx, surveyPause, func() (again bool, _ error) {
		asked := time.Now()
		h, err := t.clusterHealth(ctx)
		if err != nil {
			return wait, err
		}
		earlier = asked.Add(reservedFor(h, node))
		obstacles := termination.Obstacles(h, node)
		if len(obstacles) == 0 && reserve > 0 { // only now, because each attempt is a line in the audit log
			obstacles, err = t.ReserveTermination(ctx, node, reserve)
		}
		if len(obstacles) > 0 {
			return wait, errors.New(strings.Join(obstacles, "; "))
		}
		code := client.CodeOf(err)
		return wait && code != pb.CodeDenied && code != pb.CodeUnsupported, err
	})
	return earlier, err
}

// nodeOrSelf makes a command take either the argument NODE or the flag --self. See chosenNode.
func nodeOrSelf(cmd *cobra.Command) *cobra.Command {
	self := cmd.Flags().Bool("self", false, "instead of NODE, the node at --addr, which must be an address of this server")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch shrink, _ := cmd.Flags().GetBool("shrink"); {
		case !*self:
			return exactly("NODE")(cmd, args)
		case len(args) > 0:
			return usagef("give either NODE or --self")
		case shrink:
			return usagef("--self takes no --shrink: a hook that runs on every server would leave each group with one replica")
		}
		return oneAddress(cmd, "--self")
	}
	return cmd
}

// chosenNode returns what requests and messages call the node of nodeOrSelf. With --self, requests have its id, because a
// node that the cluster has refused may carry the name of another.
func (t *target) chosenNode(ctx context.Context, args []string) (node, name string, err error) {
	if len(args) > 0 {
		return args[0], args[0], nil
	}
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	var status *pb.StatusResponse
	if err = checkOwnAddress(ctx, t.addr); err == nil {
		status, err = t.Status(ctx)
	}
	return status.GetNode().GetId(), status.GetNode().GetName(), err
}

// checkOwnAddress refuses an address that may lead to another server, as a name for the whole cluster does.
func checkOwnAddress(ctx context.Context, addr string) error {
	host, _, _ := net.SplitHostPort(addr)
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if err != nil {
		return err
	}
	own, _ := net.InterfaceAddrs() // without them only loopback passes
	for _, ip := range ips {
		isOwn := func(a net.Addr) bool { n, ok := a.(*net.IPNet); return ok && n.IP.Equal(ip) }
		if !ip.IsLoopback() && !slices.ContainsFunc(own, isOwn) {
			return usagef("--self: %s leads to %s, which is not this server: set --addr to this node's own client port", addr, ip)
		}
	}
	return nil
}
