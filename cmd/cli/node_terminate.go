package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/termination"
	"github.com/spf13/cobra"
)

const canTerminateLong = `Check whether a node's server may be terminated, and its disk with it. If not, print why, and
exit with 1. The answer is no while a voter of any group does not work, a replica is moving,
a group would lose its quorum or its last copy, or the cluster cannot tell.

It reserves nothing, so terminate one server at a time, and ask again before each.
The probe /readyz/terminate gives the same answer for the node that serves it.`

// surveyPause is the time between two requests for the cluster's health, each of which asks every node.
const surveyPause = time.Second

func nodeCanTerminateCommand() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use: "can-terminate [NODE]", Short: "Check whether a rollout may terminate a node's server", Long: canTerminateLong,
		Example: "  diarchy node can-terminate n3 --wait --timeout 1h\n  diarchy node can-terminate --self",
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			node, name, err := t.chosenNode(ctx, args)
			if err != nil {
				return err
			}
			refusal := t.checkTermination(ctx, node)
			for refusal != nil && wait && notify.Sleep(ctx, surveyPause) {
				if err := t.checkTermination(ctx, node); err == nil || ctx.Err() == nil { // the last reason says more than a timeout
					refusal = err
				}
			}
			if refusal != nil {
				return fmt.Errorf("do not terminate %s: %s", name, refusal)
			}
			t.warnOfLostReverts(ctx, cmd.ErrOrStderr(), node)
			return done(cmd, map[string]string{"can_terminate": name}, "%s may be terminated", name)
		}),
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the answer is yes, for at most --timeout")
	return nodeOrSelf(cmd)
}

func (t *target) checkTermination(ctx context.Context, node string) error {
	h, err := t.clusterHealth(ctx)
	if err != nil {
		return err
	}
	if why := termination.Obstacles(h, node); len(why) > 0 {
		return errors.New(strings.Join(why, "; "))
	}
	return nil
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
