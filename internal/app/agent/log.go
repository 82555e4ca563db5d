package agent

import (
	"io"
	"log/slog"

	"github.com/diarchy/diarchy/internal/app/config"
)

// openLog makes the node's logger.
func (a *Agent) openLog(out io.Writer) {
	out = a.c.Secrets.Writer(out)
	direct := newLogger(out, a.c.Log, new(slog.LevelVar))
	a.queue.out = out
	a.queue.reportDrops = func(lines int) {
		direct.Error("log lines were dropped here, because the log's reader was too slow", "lines", lines)
	}
	a.log = a.recent.with(newLogger(&a.queue, a.c.Log, &a.level), &a.level)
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
