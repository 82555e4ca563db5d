package agent

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/config"
)

// A node's log contains text from state machines and clients. The log lines in the bundle
// must not contain this text.
func TestRecentLogHasNoUserData(t *testing.T) {
	var all bytes.Buffer
	recent := new(recentLog)
	log := recent.with(slog.New(slog.NewTextHandler(&all, nil)), slog.LevelInfo).With("node", "n1")
	const data = "planted-data"
	lost := fmt.Errorf("%w: %s", fsm.ErrLost, data)
	log.Info(data, "stream", "stdout", "field", data)
	log.Error("machine lost", "err", errors.New(data))
	log.Error("plugin process ended", "reason", "exit status 2; its last output: "+data)
	log.Error("a part has failed", "problem", lost)
	log.Error("client request ended in a panic", "path", "/v1/groups/g/kv/"+data, "panic", data)
	log.Error("halted", "cause", data, "group", "orders")
	if n := strings.Count(all.String(), "\n"); n != 6 || strings.Count(all.String(), data) < 6 {
		t.Errorf("the node's own log has %d lines:\n%s", n, &all)
	}
	text := string(recent.text())
	if strings.Contains(text, data) || strings.Count(text, "\n") != 6 || !strings.Contains(text, "orders") || !strings.Contains(text, "n1") {
		t.Errorf("the recent lines are\n%s", text)
	}
	for range 3000 {
		log.Info(strings.Repeat("x", 1000))
	}
	if n := len(recent.text()); n > recentBytesMax || n < recentBytesMax/2 {
		t.Errorf("%d bytes are kept", n)
	}
}

func TestOnlyADevNodeLogsExceptions(t *testing.T) {
	for _, isDev := range []bool{false, true} {
		a := &Agent{c: &config.Config{}}
		a.openLog(io.Discard, isDev)
		a.log.Info("a member is not available", "why", "the plugin has thrown: apply: KeyError: card")
		if got := string(a.recent.text()); strings.Contains(got, "card") != isDev {
			t.Errorf("in dev %v: %s", isDev, got)
		}
	}
}
