package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/base/text/exception"
	"github.com/diarchy/diarchy/internal/release"
)

// recentLog keeps the newest log lines in memory, for 'diarchy debug'. It leaves out
// whatever may have users' data: the output and the errors of state machines.
type recentLog struct {
	mu    sync.Mutex
	lines [][]byte
	bytes int
}

const recentBytesMax = 1 << 20

// Write implements io.Writer. Each call has one line.
func (l *recentLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, bytes.Clone(line))
	l.bytes += len(line)
	for l.bytes > recentBytesMax {
		l.bytes -= len(l.lines[0])
		l.lines[0] = nil
		l.lines = l.lines[1:]
	}
	return len(line), nil
}

func (l *recentLog) text() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Join(l.lines, nil)
}

// The method "with" returns a logger that also writes to l.
func (l *recentLog) with(log *slog.Logger, level slog.Leveler) *slog.Logger {
	return slog.New(&recentHandler{log.Handler(), slog.NewJSONHandler(l, &slog.HandlerOptions{Level: level, ReplaceAttr: withoutUserData})})
}

// recentHandler passes each record to two handlers.
type recentHandler struct{ log, recent slog.Handler }

// Enabled implements slog.Handler.
func (h *recentHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.log.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h *recentHandler) Handle(ctx context.Context, r slog.Record) error {
	kept := slog.NewRecord(r.Time, r.Level, r.Message, 0)
	r.Attrs(func(a slog.Attr) bool {
		switch {
		case a.Key == "stream":
			kept = slog.NewRecord(r.Time, r.Level, "output of a state machine, "+leftOut, 0)
			return false
		case a.Key == "err" && (strings.Contains(r.Message, "machine") || strings.Contains(r.Message, "snapshot")):
			a.Value = slog.StringValue(leftOut) // a text from the state machine may contain users' data
		}
		kept.AddAttrs(a)
		return true
	})
	return errors.Join(h.recent.Handle(ctx, kept), h.log.Handle(ctx, r))
}

// WithAttrs implements slog.Handler.
func (h *recentHandler) WithAttrs(a []slog.Attr) slog.Handler {
	return &recentHandler{h.log.WithAttrs(a), h.recent.WithAttrs(a)}
}

// WithGroup implements slog.Handler.
func (h *recentHandler) WithGroup(name string) slog.Handler {
	return &recentHandler{h.log.WithGroup(name), h.recent.WithGroup(name)}
}

const leftOut = "left out, because it may contain users' data"

// withoutUserData implements slog.HandlerOptions.ReplaceAttr.
func withoutUserData(_ []string, a slog.Attr) slog.Attr {
	switch a.Key {
	case "stack", "panic", exception.PanicKey, "cause", "lost":
		return slog.String(a.Key, leftOut)
	}
	if err, ok := a.Value.Any().(error); ok && errors.Is(err, fsm.ErrLost) {
		return slog.String(a.Key, fsm.ErrLost.Error()+"; the reason is "+leftOut)
	}
	text := a.Value.Resolve().String()
	if strings.HasPrefix(text, "/v1/") || strings.Contains(text, "its last output") { // a request's path may contain a key
		return slog.String(a.Key, leftOut)
	}
	return a
}

// debugFiles implements server.Config.Debug.
func (a *Agent) debugFiles() map[string][]byte {
	v := release.This()
	version := fmt.Sprintf("diarchy %s, commit %s, %s\n%s %s, %d processors\n", v.Version, v.Commit, runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU())
	return map[string][]byte{
		"config.txt":  []byte(configtext.WithoutSecrets(a.c)),
		"log.jsonl":   []byte(a.c.Secrets.Hide(string(a.recent.text()))),
		"version.txt": []byte(version),
	}
}
