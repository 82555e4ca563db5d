package plugins

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/text/exception"
)

const (
	// lineBytesMax is the length at which a line is split.
	lineBytesMax = 64 << 10
	// tailLines and tailBytes limit the output that is kept to explain the end of a
	// process.
	tailLines = 5
	tailBytes = 300
	// quoteBytes limits how much of a plugin's output an error quotes.
	quoteBytes = 100
)

// An output writes a plugin's output to the host's log. It keeps the last lines to
// explain the end of the process.
type output struct {
	log *slog.Logger
	// listener also gets the output, if it is set.
	listener atomic.Pointer[func(text string, crash bool)]

	mu   sync.Mutex
	tail []string
	// dump collects a crash report, which becomes one log record. If the process does not
	// end, the report counts as complete after a pause in the output. The timer "quiet"
	// measures this pause.
	dump      strings.Builder
	dumpBegan time.Time
	quiet     *time.Timer
	// died is the crash report at the end of the output, in one line.
	died string
}

// readLines passes each line of r to the given function, until r ends.
func readLines(r io.Reader, take func(line []byte)) {
	lines := bufio.NewReaderSize(r, lineBytesMax)
	for {
		line, err := lines.ReadSlice('\n')
		if len(line) > 0 {
			take(bytes.TrimRight(line, "\r\n"))
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return
		}
	}
}

func (o *output) stdout(line []byte) { o.take("stdout", line) }
func (o *output) stderr(line []byte) { o.take("stderr", line) }

func (o *output) take(stream string, line []byte) {
	level, text, attrs, structured := parseLine(line)
	if stream == "stderr" && !structured && o.keep(strings.ToValidUTF8(string(line), "\uFFFD")) {
		return
	}
	o.log.LogAttrs(context.Background(), level, text, append(attrs, slog.String("stream", stream))...)
	if i := slices.IndexFunc(attrs, func(a slog.Attr) bool { return a.Key == "stack" }); i >= 0 {
		stack := attrs[i].Value.String()
		if !strings.HasPrefix(stack, text) {
			stack = text + "\n" + stack
		}
		o.tell(authorsPart(stack), true)
	} else if o.listener.Load() != nil {
		for _, a := range attrs {
			text += " " + a.String()
		}
		o.tell(text, exception.IsReport(text))
	}
}

func (o *output) tell(text string, crash bool) {
	if listener := o.listener.Load(); listener != nil {
		(*listener)(strings.TrimRight(text, "\n"), crash)
	}
}

// keep stores a line of standard error, to explain the end of the process. It returns
// whether the line belongs to a crash report.
func (o *output) keep(line string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.dump.Len() == 0 && !beginsDump(line) {
		o.remember(line)
		return false
	}
	if o.dump.Len() == 0 {
		o.dumpBegan = time.Now()
	}
	if o.dump.Len() < dumpBytesMax {
		o.dump.WriteString(line + "\n")
	}
	if o.quiet == nil {
		o.quiet = time.AfterFunc(dumpQuiet, func() {
			if dumped := o.logDump(); dumped != "" {
				o.mu.Lock()
				defer o.mu.Unlock()
				o.remember(dumped)
			}
		})
	}
	o.quiet.Reset(min(dumpQuiet, dumpTimeMax-time.Since(o.dumpBegan)))
	return true
}

// remember adds a line to tail. The caller holds mu.
func (o *output) remember(line string) {
	if strings.TrimSpace(line) != "" {
		o.tail = append(o.tail, clip(line, tailBytes))
		o.tail = o.tail[max(0, len(o.tail)-tailLines):]
	}
}

// logDump logs the crash report, if there is one, and returns it in one line.
func (o *output) logDump() string {
	o.mu.Lock()
	dump := o.dump.String()
	o.dump.Reset()
	o.mu.Unlock()
	if dump == "" {
		return ""
	}
	what, _, _ := strings.Cut(dump, "\n")
	o.log.Error(what, "stream", "stderr", "stack", dump)
	o.tell(authorsPart(dump), true)
	return summary(dump)
}

// end is called after the last line of output.
func (o *output) end() {
	died := o.logDump()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.died = died
	if o.quiet != nil {
		o.quiet.Stop()
	}
}

// lastOutput returns the last output of the process, in one line.
func (o *output) lastOutput() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.died != "" {
		return o.died
	}
	return strings.Join(o.tail, " | ")
}

func clip(line string, bytesMax int) string {
	if len(line) > bytesMax {
		line = line[:bytesMax] + "…"
	}
	return strings.ToValidUTF8(strings.TrimSpace(line), "\uFFFD")
}

// parseLine recognises the formats of common loggers: JSON by slog and hclog, and a
// level in brackets. Every other line has level info.
func parseLine(line []byte) (level slog.Level, text string, attrs []slog.Attr, structured bool) {
	if len(line) > 0 && line[0] == '{' {
		var fields map[string]any
		if json.Unmarshal(line, &fields) == nil {
			if level, text, attrs, ok := parseRecord(fields); ok {
				return level, text, attrs, true
			}
		}
	}
	text = strings.ToValidUTF8(string(line), "\uFFFD")
	if tag, rest, ok := strings.Cut(text, "] "); ok && strings.HasPrefix(tag, "[") {
		if level, ok := levelOf(tag[1:]); ok {
			return level, rest, nil, false
		}
	}
	return slog.LevelInfo, text, nil, false
}

func parseRecord(fields map[string]any) (level slog.Level, text string, attrs []slog.Attr, ok bool) {
	for _, keys := range [][3]string{{"level", "msg", "time"}, {"@level", "@message", "@timestamp"}} {
		name, _ := fields[keys[0]].(string)
		if level, ok = levelOf(name); !ok {
			continue
		}
		text, _ = fields[keys[1]].(string)
		for _, k := range keys {
			delete(fields, k)
		}
		for _, k := range slices.Sorted(maps.Keys(fields)) {
			attrs = append(attrs, slog.Any(strings.TrimPrefix(k, "@"), fields[k]))
		}
		return level, text, attrs, true
	}
	return 0, "", nil, false
}

func levelOf(name string) (slog.Level, bool) {
	switch strings.ToUpper(name) {
	case "TRACE":
		return slog.LevelDebug - 4, true
	case "ERR":
		return slog.LevelError, true
	}
	var level slog.Level
	return level, level.UnmarshalText([]byte(name)) == nil
}

// lineWriter is an io.Writer that passes each complete line to the function "take".
type lineWriter struct {
	take    func(line []byte)
	partial []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	n := len(p)
	for {
		line, rest, ok := bytes.Cut(p, []byte{'\n'})
		w.partial = append(w.partial, line...)
		if !ok && len(w.partial) < lineBytesMax {
			return n, nil
		}
		w.take(w.partial)
		w.partial = w.partial[:0]
		if p = rest; len(p) == 0 {
			return n, nil
		}
	}
}

// OnOutput passes each further line of the plugin's output to a function too, and each crash report as a whole.
// The function must not block.
func (m *instance) OnOutput(listener func(text string, crash bool)) {
	m.process.child.output.listener.Store(&listener)
}
