package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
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
			"                  running machine?",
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
				if err := t.awaitReady(ctx, path, wait); err != nil {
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

// awaitReady asks the node whether it is ready. If wait is true, it repeats the question until
// the node is ready or ctx ends.
func (t *target) awaitReady(ctx context.Context, path string, wait bool) error {
	asker := &http.Client{Transport: &http.Transport{TLSClientConfig: t.tls}}
	defer asker.CloseIdleConnections()
	var reason error
	for {
		err := t.reach(ctx) // its errors say what to do
		if err != nil && client.CodeOf(err) != pb.CodeUnavailable && ctx.Err() == nil {
			return err
		}
		if err == nil {
			err = t.askReady(ctx, asker, path)
		}
		if err == nil {
			return nil
		}
		if reason == nil || ctx.Err() == nil {
			reason = err // when ctx has ended, the previous error is more useful
		}
		if !wait {
			return reason
		}
		select {
		case <-ctx.Done():
			return reason
		case <-time.After(readyPause):
		}
	}
}

// httpRequest makes a GET request to the client port of a node.
func (t *target) httpRequest(ctx context.Context, addr, path string) (*http.Request, error) {
	scheme := "http://"
	if t.tls != nil {
		scheme = "https://"
	}
	return http.NewRequestWithContext(ctx, http.MethodGet, scheme+addr+path, nil)
}

func (t *target) askReady(ctx context.Context, asker *http.Client, path string) error {
	r, err := t.httpRequest(ctx, t.addr, path)
	if err != nil {
		return err
	}
	answer, err := asker.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode == http.StatusOK {
		return nil
	}
	text, err := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
	if err != nil {
		return err
	}
	var body struct{ Missing []string }
	if json.Unmarshal(text, &body) == nil && len(body.Missing) > 0 {
		return errors.New("not ready: " + strings.Join(body.Missing, "; "))
	}
	return fmt.Errorf("%s answered %s", r.URL, answer.Status)
}
