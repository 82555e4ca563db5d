// Package enginerig has the common parts of engine tests: a host that records the engine's
// calls (recorder.go), and the replicas of one group, which tests can start, write to, cut off
// and wait for (replica.go, cluster.go).
//
// The package works with any engine. Code for only one engine belongs in the tests of that
// engine. The tests of the requirements on engines are in framework/enginetest. This
// package checks only that the engine calls the host in a valid order.
//
// Read cluster.go first.
package enginerig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Within is the timeout of every wait.
const Within = 60 * time.Second

// Until waits until f returns true. It polls, so use it only for conditions that no event
// reports. On a timeout the test fails and prints the text that the function "describe" returns.
func Until(t testing.TB, within time.Duration, what string, f func() bool, describe func() string) {
	t.Helper()
	for end := time.Now().Add(within); !f(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within %s: %s\n%s", within, what, describe())
		}
	}
}

// Leads reports whether an engine is the leader and a majority confirms it within the given
// time.
func Leads(e engine.Engine, patience time.Duration) bool {
	if e.Status().Role != engine.RoleLeader {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_, err := e.ReadIndex(ctx)
	return err == nil
}

// ReadSnapshot returns the position and the content of an engine's newest snapshot.
func ReadSnapshot(e engine.Engine) (engine.Position, string, error) {
	at, r, err := e.OpenSnapshot()
	if err != nil {
		return 0, "", err
	}
	b, err := io.ReadAll(r)
	return at, string(b), errors.Join(err, r.Close())
}

// Logger returns a logger that writes to the test's output, or nil if the given environment
// variable is not set.
func Logger(t testing.TB, variable string, attrs ...any) *slog.Logger {
	if os.Getenv(variable) == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})).With(attrs...)
}

// Numbered returns n texts: the prefix followed by 0, by 1, and so on.
func Numbered(prefix string, n int) (out []string) {
	for i := range n {
		out = append(out, fmt.Sprintf("%s%d", prefix, i))
	}
	return out
}

// Text is the payload of a snapshot: just a text.
type Text string

// WriteTo implements io.WriterTo.
func (s Text) WriteTo(w io.Writer) (int64, error) {
	n, err := io.WriteString(w, string(s))
	return int64(n), err
}
