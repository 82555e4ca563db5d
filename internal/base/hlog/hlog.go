// Package hlog makes HashiCorp components, which log through hclog, write to the
// project's slog.Logger.
package hlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math"
	"net"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
)

// New returns an hclog.Logger that writes to l. It drops records below minLevel, even if l
// would log them, because the components log a lot. The last arguments are messages that only
// repeat what another log line reports. They are logged at debug level.
func New(l *slog.Logger, name string, minLevel slog.Level, repeated ...string) hclog.Logger {
	l = cmp.Or(l, slog.New(slog.DiscardHandler))
	return &logger{out: l, name: name, minLevel: minLevel, repeated: repeated}
}

type logger struct {
	out      *slog.Logger
	name     string
	minLevel slog.Level
	implied  []any

	repeated []string
}

var levels = map[hclog.Level]slog.Level{
	hclog.Trace: slog.LevelDebug - 4, hclog.Debug: slog.LevelDebug, hclog.Info: slog.LevelInfo,
	hclog.Warn: slog.LevelWarn, hclog.Error: slog.LevelError, hclog.NoLevel: slog.LevelInfo, hclog.Off: math.MaxInt,
}

func (l *logger) write(level slog.Level, msg string, args []any) {
	if closedByUs(args) {
		level = slog.LevelDebug
	}
	if level < l.minLevel {
		return
	}
	if slices.Contains(l.repeated, msg) {
		level = slog.LevelDebug
	}
	if !l.out.Enabled(context.Background(), level) {
		return
	}
	l.out.Log(context.Background(), level, l.name+": "+msg, append(append([]any(nil), l.implied...), pairs(args)...)...)
}

// closedByUs reports whether a record is about a connection that this process has closed
// itself. The components log such records as errors, although nothing is wrong.
func closedByUs(args []any) bool {
	for _, a := range args {
		if err, ok := a.(error); ok && errors.Is(err, net.ErrClosed) {
			return true
		}
	}
	return false
}

// pairs converts hclog's arguments for slog. It formats hclog.Format values. A value
// without a key gets the key "extra".
func pairs(args []any) []any {
	out := make([]any, 0, len(args)+1)
	for i := 0; i < len(args); i += 2 {
		if i+1 == len(args) {
			return append(out, "extra", args[i])
		}
		v := args[i+1]
		if f, ok := v.(hclog.Format); ok && len(f) > 0 {
			v = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
		out = append(out, fmt.Sprint(args[i]), v)
	}
	return out
}

func (l *logger) Log(level hclog.Level, msg string, args ...any) { l.write(levels[level], msg, args) }
func (l *logger) Trace(msg string, args ...any)                  { l.write(levels[hclog.Trace], msg, args) }
func (l *logger) Debug(msg string, args ...any)                  { l.write(slog.LevelDebug, msg, args) }
func (l *logger) Info(msg string, args ...any)                   { l.write(slog.LevelInfo, msg, args) }
func (l *logger) Warn(msg string, args ...any)                   { l.write(slog.LevelWarn, msg, args) }
func (l *logger) Error(msg string, args ...any)                  { l.write(slog.LevelError, msg, args) }

func (l *logger) enabled(level slog.Level) bool {
	return level >= l.minLevel && l.out.Enabled(context.Background(), level)
}
func (l *logger) IsTrace() bool { return l.enabled(levels[hclog.Trace]) }
func (l *logger) IsDebug() bool { return l.enabled(slog.LevelDebug) }
func (l *logger) IsInfo() bool  { return l.enabled(slog.LevelInfo) }
func (l *logger) IsWarn() bool  { return l.enabled(slog.LevelWarn) }
func (l *logger) IsError() bool { return l.enabled(slog.LevelError) }

func (l *logger) ImpliedArgs() []any { return l.implied }
func (l *logger) With(args ...any) hclog.Logger {
	c := *l
	c.implied = append(append([]any(nil), l.implied...), pairs(args)...)
	return &c
}
func (l *logger) Name() string { return l.name }
func (l *logger) Named(name string) hclog.Logger {
	return l.ResetNamed(l.name + "." + name)
}
func (l *logger) ResetNamed(name string) hclog.Logger {
	c := *l
	c.name = name
	return &c
}
func (l *logger) SetLevel(level hclog.Level) { l.minLevel = levels[level] }
func (l *logger) GetLevel() hclog.Level {
	for _, h := range []hclog.Level{hclog.Trace, hclog.Debug, hclog.Info, hclog.Warn} {
		if l.minLevel <= levels[h] {
			return h
		}
	}
	return hclog.Error
}
func (l *logger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return log.New(l, "", 0)
}
func (l *logger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer { return l }

// Write accepts lines of the form "[LEVEL] message", which memberlist writes.
func (l *logger) Write(p []byte) (int, error) {
	line := strings.TrimRight(string(p), "\n")
	level := slog.LevelInfo
	for tag, v := range map[string]slog.Level{
		"[TRACE] ": slog.LevelDebug - 4, "[DEBUG] ": slog.LevelDebug, "[INFO] ": slog.LevelInfo,
		"[WARN] ": slog.LevelWarn, "[ERR] ": slog.LevelError, "[ERROR] ": slog.LevelError,
	} {
		if rest, ok := strings.CutPrefix(line, tag); ok {
			line, level = rest, v
		}
	}
	l.write(level, line, nil)
	return len(p), nil
}
