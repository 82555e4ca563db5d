// Package script runs a machine through a list of steps, without a cluster, and checks its invariant
// after each. fsmtest, 'plugin verify', 'plugin replay' and the trial of an upgrade all use it.
//
// Read script.go first (steps and their file), then player.go (one machine, step by step) and
// runner.go (a whole script). search.go makes scripts from a seed, and shrink.go shortens one that
// fails. compare.go, ledger.go and shown.go judge and print results.
package script

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// FirstTime is the group's time when a script begins.
const FirstTime = int64(1_700_000_000_000_000_000)

// Kind says what a step does. It is the first word of the step's line.
type Kind string

// The kinds of steps.
const (
	Command Kind = "command"
	// Joined is a command that may share a batch with the one before it.
	Joined Kind = "and"
	Tick   Kind = "tick"
	// Restore moves the state into a new machine, and Upgrade into one of the new version.
	Restore Kind = "restore"
	Upgrade Kind = "upgrade"
	// State gives the machine a snapshot from elsewhere. It can only be the first step.
	State Kind = "state"
)

// A Step is one thing that happens to a machine. It has its own number and time, so the identifiers that
// a machine derives from them stay the same when other steps are removed.
type Step struct {
	Kind Kind
	// Entry is a command. A tick has only the Time, and perhaps Notices. A state has the snapshot as its Data.
	fsm.Entry
	Notices []fsm.Notice
	// Late is fsm.Late.Fire of a tick. Punctual is for a step of a group in which no timer can be late yet.
	Late     int
	Punctual bool
	// Seed is fsm.Batch.Seed, for a step from a group that has one.
	Seed fsm.Seed
	// Name and Version are those of the machine that has written a state.
	Name, Version string
	// drawn is the seed from which Opened.Next has made the command; 0 for other steps.
	drawn uint64
}

func (s Step) isCommand() bool { return s.Kind == Command || s.Kind == Joined }

// A Script is a list of steps that a host could give to a machine.
type Script []Step

// WithNewCallers returns a copy in which each caller's ID is the number of its first command, as a host
// would have it. A part of a history needs that.
func (s Script) WithNewCallers() Script {
	s = slices.Clone(s)
	ids := map[uint64]uint64{}
	for i := range s {
		step := &s[i]
		if id := step.Caller.ID; id != 0 {
			ids[id] = cmp.Or(ids[id], step.Index)
			step.Caller.ID = ids[id]
		}
		step.Notices = slices.Clone(step.Notices)
		for k, n := range step.Notices {
			step.Notices[k].Caller = cmp.Or(ids[n.Caller], n.Caller)
		}
	}
	return s
}

const fileHead = "diarchy script 1"

var noticeNames = map[fsm.NoticeKind]string{fsm.CallerEnded: "ended", fsm.CallGivenUp: "given-up", fsm.AllCallersEnded: "all-ended"}

const punctualSuffix = " punctual"

// seedSuffix cannot match inside a command's data, which ends with a quote.
var seedSuffix = regexp.MustCompile(` seed ([0-9a-f]{64})$`)

// line returns the step as its file has it.
func (s Step) line() string {
	if seed := s.Seed; !seed.IsZero() {
		s.Seed = fsm.Seed{}
		return fmt.Sprintf("%s seed %x", s.line(), seed[:])
	}
	if s.Punctual {
		s.Punctual = false
		return s.line() + punctualSuffix
	}
	switch at := time.Duration(s.Time - FirstTime); {
	case s.isCommand():
		line := fmt.Sprintf("%s %d at %s by %d %q %#q", s.Kind, s.Index, at, s.Caller.ID, s.Caller.Name, s.Data)
		if s.Quota != 0 {
			line += fmt.Sprint(" quota ", s.Quota)
		}
		return line
	case s.Kind == State:
		return fmt.Sprintf("state %d at %s of %q %q %#q", s.Index, at, s.Name, s.Version, s.Data)
	case s.Kind == Tick:
		parts := []string{"tick at " + at.String()}
		if s.Late > 0 {
			parts = append(parts, fmt.Sprint("late ", s.Late))
		}
		for _, n := range s.Notices {
			parts = append(parts, fmt.Sprintf("%s %d %d", cmp.Or(noticeNames[n.Kind], fmt.Sprint(n.Kind)), n.Caller, n.Call))
		}
		return strings.Join(parts, ", ")
	}
	return string(s.Kind)
}

// File returns the text that [Parse] reads, with a comment at its end.
func (s Script) File(comment string) []byte {
	b := []byte(fileHead + "\n")
	for _, step := range s {
		b = fmt.Appendln(b, step.line())
	}
	for line := range strings.SplitSeq(comment, "\n") {
		b = fmt.Appendln(b, "#", line)
	}
	return b
}

// Parse reads a script. It refuses numbers and times that no host would give.
func Parse(file []byte) (Script, error) {
	file, err := textfile.Decode(file)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(string(file), "\n")
	if strings.TrimSpace(lines[0]) != fileHead {
		return nil, fmt.Errorf("it is no script: its first line is not %q", fileHead)
	}
	var all Script
	last := fsm.Entry{Time: FirstTime}
	for i, line := range lines[1:] {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		s, err := parseStep(line)
		switch {
		case err != nil, s.Kind == Restore, s.Kind == Upgrade:
		case s.Kind == State && all == nil:
			last = s.Entry
		case s.Kind == State:
			err = errors.New("only the first step can be a state")
		case s.isCommand() && s.Index <= last.Index:
			err = errors.New("the numbers of commands must rise, from 1")
		case s.Time < last.Time, s.Time == last.Time && len(s.Notices) > 0:
			err = errors.New("the time must not go back, and a notice needs a later time")
		}
		if err != nil {
			return nil, fmt.Errorf("line %d, %.60q: %w", i+2, line, err)
		}
		all, last.Index, last.Time = append(all, s), max(last.Index, s.Index), max(last.Time, s.Time)
	}
	return all, nil
}

func parseStep(line string) (s Step, err error) {
	if m := seedSuffix.FindStringSubmatch(line); m != nil {
		_, _ = hex.Decode(s.Seed[:], []byte(m[1])) // the pattern has checked the digits
		line = strings.TrimSuffix(line, m[0])
	}
	line, s.Punctual = strings.CutSuffix(line, punctualSuffix)
	kind, rest, _ := strings.Cut(line, " ")
	var at string
	switch s.Kind = Kind(kind); {
	case s.isCommand():
		if strings.HasSuffix(rest, `"`) || strings.HasSuffix(rest, "`") {
			rest += " quota 0"
		}
		if _, err := fmt.Sscanf(rest, "%d at %s by %d %q %q quota %d\n", &s.Index, &at, &s.Caller.ID, &s.Caller.Name, &s.Data, &s.Quota); err != nil {
			return s, errors.New(`expected: command NUMBER at TIME by CALLER "NAME" "DATA", and perhaps: quota BYTES`)
		}
	case s.Kind == State:
		if _, err := fmt.Sscanf(rest, "%d at %s of %q %q %q\n", &s.Index, &at, &s.Name, &s.Version, &s.Data); err != nil {
			return s, errors.New(`expected: state NUMBER at TIME of "MACHINE" "VERSION" "SNAPSHOT"`)
		}
	case s.Kind == Tick:
		parts := strings.Split(rest, ", ")
		at = strings.TrimPrefix(parts[0], "at ")
		for _, part := range parts[1:] {
			if strings.HasPrefix(part, "late ") {
				if _, err := fmt.Sscanf(part, "late %d\n", &s.Late); err != nil || s.Late < 1 || s.Late > math.MaxInt32 {
					return s, errors.New("expected: late COUNT")
				}
				continue
			}
			n, err := parseNotice(part)
			if err != nil {
				return s, err
			}
			s.Notices = append(s.Notices, n)
		}
	case line == string(Restore), line == string(Upgrade):
		return s, nil
	default:
		return s, errors.New("expected one of: command, and, tick, restore, upgrade, state")
	}
	since, err := time.ParseDuration(at)
	s.Time = FirstTime + int64(since)
	return s, err
}

func parseNotice(text string) (n fsm.Notice, err error) {
	for kind, name := range noticeNames {
		if rest, ok := strings.CutPrefix(text, name); ok {
			text = fmt.Sprint(kind) + rest
		}
	}
	if _, err := fmt.Sscanf(text, "%d %d %d\n", &n.Kind, &n.Caller, &n.Call); err != nil {
		return n, fmt.Errorf("expected a notice: one of %s, then CALLER CALL", slices.Sorted(maps.Values(noticeNames)))
	}
	return n, nil
}
