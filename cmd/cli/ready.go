package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

func readyCommand(stdio) *cobra.Command {
	var wait bool
	var question string
	cmd := targetFlags(&cobra.Command{
		Use: "ready", Short: "Check whether the node is ready",
		Long: "Check whether the node is ready. If not, print what it waits for, and exit with 1.\n\n" +
			"  --for clients   may clients be sent to it? A group that has stopped does not count against it\n" +
			"  --for restart   is it back, so that a rolling restart may go on with the next node?\n" +
			"  without --for   has it been back once, and does each of its replicas know a leader and have a\n" +
			"                  running state machine?\n\n" +
			"With several addresses, all of these nodes must be ready.",
		Example: "  diarchy ready\n  diarchy ready --for restart --wait --timeout 10m",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			path, known := probes[service.Question(question)]
			if !known {
				return usagef("--for %q: expected clients or restart", question)
			}
			return withTarget(cmd, func(ctx context.Context, t *target) error {
				ctx, cancel := context.WithTimeout(ctx, t.timeout)
				defer cancel()
				if err := t.awaitAllReady(ctx, path, wait); err != nil {
					return err
				}
				return done(cmd, map[string]bool{"ready": true}, "ready")
			})
		},
	})
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node is ready, for at most --timeout")
	cmd.Flags().StringVar(&question, "for", "", "what the node must be ready for: clients or restart")
	complete(cmd, "for", string(service.ForClients), string(service.ForRestart))
	return cmd
}

// probes are the routes that answer each question.
var probes = map[service.Question]string{
	service.ForAll: "/readyz", service.ForClients: "/readyz/clients", service.ForRestart: "/readyz/restart",
}

// readyPause is the time between two questions to a node that is not ready.
const readyPause = 200 * time.Millisecond

// awaitAllReady asks the nodes at all addresses at once.
func (t *target) awaitAllReady(ctx context.Context, path string, wait bool) error {
	if len(t.addrs) == 1 {
		return t.awaitReady(ctx, path, wait)
	}
	errs := make([]error, len(t.addrs))
	var wg sync.WaitGroup
	for i, addr := range t.addrs {
		wg.Go(func() {
			one, err := t.at(addr)
			if err == nil {
				err = errors.Join(one.awaitReady(ctx, path, wait), one.Close())
			}
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", addr, err)
			}
		})
	}
	wg.Wait()
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
		return inOneLine(errs)
	}
	return nil
}

// awaitReady asks the node whether it is ready. If wait is true, it repeats the question until
// the node is ready or ctx ends.
func (t *target) awaitReady(ctx context.Context, path string, wait bool) error {
	return pollError(ctx, readyPause, func() (again bool, _ error) {
		err := t.reach(ctx) // its errors say what to do
		switch code := client.CodeOf(err); {
		case err == nil, code == pb.CodeStopped, code == pb.CodeUnauthenticated && t.token == "": // a probe needs no token
			_, err = t.get(ctx, t.addr, path)
		case code != pb.CodeUnavailable && ctx.Err() == nil:
			return false, err
		}
		if client.CodeOf(err) == pb.CodeNotReady {
			err = errors.New("not ready: " + err.Error())
		}
		return wait, err
	})
}
