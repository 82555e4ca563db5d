package recorder

import (
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/exception"
)

const (
	outputBytesMax = 128 << 10
	lineBytesMax   = 2 << 10
	stackBytesMax  = 32 << 10
	lineOverhead   = 64
	// echo is how long a line may take from the plugin, whose output does not travel with its answers.
	echo = 250 * time.Millisecond
)

// output has the newest lines.
type output struct {
	lines []service.OutputLine
	bytes int
	lost  time.Time // of the newest line that was dropped
}

func (o *output) add(text string, crash bool) {
	now := time.Now().Round(0)
	if n := len(o.lines); n > 0 && !now.After(o.lines[n-1].Time) {
		now = o.lines[n-1].Time.Add(1)
	}
	o.lines, o.bytes = append(o.lines, service.OutputLine{Time: now, Text: text, Crash: crash}), o.bytes+len(text)+lineOverhead
	for o.bytes > outputBytesMax {
		o.lost, o.bytes = o.lines[0].Time, o.bytes-len(o.lines[0].Text)-lineOverhead
		o.lines[0], o.lines = service.OutputLine{}, o.lines[1:]
	}
}

// Output returns the lines after a time, and whether some of those are no longer kept.
func (r *Recorder) Output(after time.Time) (lines []service.OutputLine, lost bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	lines = slices.DeleteFunc(slices.Clone(r.output.lines), func(l service.OutputLine) bool { return !l.Time.After(after) })
	return lines, r.output.lost.After(after)
}

// A Speaker is one process of a plugin. A replica gives a command to several if it replays its log, and to three
// before it halts at it. So that each line is recorded once, a speaker is not heard while it repeats.
type Speaker struct {
	r     *Recorder
	build service.Build
	// These are under r.mu.
	given   engine.Position // the last position that this build has got
	repeats bool            // the last batch was not new
	ended   time.Time       // when that ended; zero while it runs
	stack   string          // of its last exception; kept even if nobody looks, since it explains a halt
}

// NewSpeaker is called for a new machine. The replica has applied its log up to the given position.
func (r *Recorder) NewSpeaker(build service.Build, applied engine.Position) *Speaker {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &Speaker{r: r, build: build, given: applied}
	if before := r.speaker; before != nil && before.build == build {
		s.given = max(applied, before.given)
	}
	r.speaker = s
	return s
}

// Begin is called before the machine gets a batch that ends at a position, and End afterwards.
func (r *Recorder) Begin(to engine.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.speaker; s != nil {
		s.repeats, s.ended, s.given = to <= s.given, time.Time{}, max(s.given, to)
	}
}

// End is described at Begin.
func (r *Recorder) End() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.speaker; s != nil && s.repeats {
		s.ended = time.Now()
	}
}

// Say takes a line of output, or the report of a crash.
func (s *Speaker) Say(text string, crash bool) {
	r := s.r
	if !crash && !r.IsOn() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	repeated := s.repeats && (s.ended.IsZero() || time.Since(s.ended) < echo)
	if crash {
		text = cut(text, stackBytesMax)
		if !repeated {
			r.exception, r.exceptionAt = exception.Text(text), time.Now()
		}
		s.stack, repeated = text, s.repeats && slices.ContainsFunc(r.output.lines, func(l service.OutputLine) bool { return l.Text == text })
	} else {
		text = cut(text, lineBytesMax)
	}
	if r.IsOn() && !repeated {
		r.output.add(text, crash)
	}
}

func cut(text string, bytesMax int) string {
	if len(text) > bytesMax {
		text = text[:bytesMax] + "…"
	}
	return strings.Clone(service.ValidText(text))
}

// Blame is called when the present machine's crash halts the replica.
func (r *Recorder) Blame() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blamed = r.speaker
}

// Stack returns the report of that crash, which may arrive later than Blame.
func (r *Recorder) Stack() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.blamed == nil {
		return ""
	}
	return r.blamed.stack
}

// Exception returns the text of the newest crash report, and when that came. It is kept even if nobody looks, because the
// node's log leaves it out.
func (r *Recorder) Exception() (text string, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.exception, r.exceptionAt
}
