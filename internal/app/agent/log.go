package agent

import (
	"io"
	"log/slog"

	"github.com/diarchy/diarchy/internal/app/config"
)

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
