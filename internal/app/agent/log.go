package agent

import (
	"context"
	"io"
	"log"
	"log/slog"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/base/text/exception"
)

// openLog makes the node's logger.
func (a *Agent) openLog(out io.Writer, showsExceptions bool) {
	a.queue.out = a.c.Secrets.Writer(out)
	direct := newLogger(a.queue.out, a.c.Log, new(slog.LevelVar)).Handler()
	a.queue.reportDrops = func(lines int) error {
		r := slog.NewRecord(time.Now(), slog.LevelError, "log lines were dropped here, because the log's reader was gone or too slow", 0)
		r.AddAttrs(slog.Int("lines", lines))
		return direct.Handle(context.Background(), r)
	}
	own, printed := logInput{&a.queue, ownLine}, logInput{&a.queue, printedLine}
	byKind := &kindHandler{own: newLogger(own, a.c.Log, &a.level).Handler(), printed: newLogger(printed, a.c.Log, &a.level).Handler()}
	a.log = a.recent.with(slog.New(byKind), &a.level)
	if !showsExceptions {
		a.log = exception.Hide(a.log)
	}
	// Libraries and built-in state machines use package log and slog.Default. They must not wait for the same reader.
	if log.Writer() == display.Raw(out) {
		log.SetOutput(printed)
	}
}

// kindHandler separates the ordinary output of plugins, which has the attribute "stream", from all other records.
type kindHandler struct{ own, printed slog.Handler }

// Enabled implements slog.Handler.
func (h *kindHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.own.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h *kindHandler) Handle(ctx context.Context, r slog.Record) error {
	to := h.own
	for a := range r.Attrs {
		if a.Key == "stream" && r.Level < slog.LevelError {
			to = h.printed
		}
	}
	return to.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h *kindHandler) WithAttrs(a []slog.Attr) slog.Handler {
	return &kindHandler{h.own.WithAttrs(a), h.printed.WithAttrs(a)}
}

// WithGroup implements slog.Handler.
func (h *kindHandler) WithGroup(name string) slog.Handler {
	return &kindHandler{h.own.WithGroup(name), h.printed.WithGroup(name)}
}

// newLogger returns a logger that writes structured lines. The level can be changed while
// the program runs.
func newLogger(w io.Writer, c config.Log, level *slog.LevelVar) *slog.Logger {
	level.Set(levelOf(c.Level))
	o := &slog.HandlerOptions{Level: level}
	if c.Format == "json" {
		return slog.New(slog.NewJSONHandler(w, o))
	}
	return slog.New(slog.NewTextHandler(w, o))
}

// levelOf parses a log level that config has already checked.
func levelOf(s string) slog.Level {
	var l slog.Level
	_ = l.UnmarshalText([]byte(s))
	return l
}
