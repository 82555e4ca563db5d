package script

import (
	"fmt"
	"strings"

	"github.com/diarchy/diarchy/fsm"
)

// Shown quotes bytes for an error text and shortens long ones.
func Shown(b []byte) string {
	const most = 120
	if len(b) > most {
		return fmt.Sprintf("%#q… (%d bytes)", b[:most], len(b))
	}
	return fmt.Sprintf("%#q", b)
}

// String describes a step in words.
func (s Step) String() string {
	switch s.Kind {
	case Tick:
		if s.Late > 0 {
			return fmt.Sprintf("%s for late timers, at most %d", ShownTick(s.Notices), s.Late)
		}
		return ShownTick(s.Notices)
	case Restore:
		return "a new machine restores a snapshot"
	case Upgrade:
		return "the new version restores a snapshot"
	case State:
		return fmt.Sprintf("the machine restores a state after command %d, %s", s.Index, Shown(s.Data))
	}
	return ShownCommand(s.Entry)
}

// ShownResult says what a command or tick does: its answer, and then its first outputs.
func ShownResult(s Step, r fsm.Result) (parts []string) {
	const outputsMax = 5
	switch {
	case r.Err == fsm.Later:
		parts = append(parts, "waits")
	case r.Err != "":
		parts = append(parts, fmt.Sprintf("is refused: %.200q", r.Err))
	case s.isCommand():
		parts = append(parts, "answers "+Shown(r.Value))
	}
	for i := range min(len(r.Out), outputsMax) {
		parts = append(parts, "sends "+shownOutput(r.Out, i))
	}
	return parts
}

// ShownCommand names a command in an error text.
func ShownCommand(e fsm.Entry) string {
	if e.Caller.ID != 0 {
		return fmt.Sprintf("command %d, %s, of caller %d", e.Index, Shown(e.Data), e.Caller.ID)
	}
	return fmt.Sprintf("command %d, %s", e.Index, Shown(e.Data))
}

// ShownTick names a tick in an error text.
func ShownTick(notices []fsm.Notice) string {
	if len(notices) == 0 {
		return "a tick"
	}
	var all []string
	for _, n := range notices {
		switch n.Kind {
		case fsm.CallerEnded:
			all = append(all, fmt.Sprintf("caller %d has ended", n.Caller))
		case fsm.CallGivenUp:
			all = append(all, fmt.Sprintf("caller %d has given up call %d", n.Caller, n.Call))
		case fsm.AllCallersEnded:
			all = append(all, "all callers have ended")
		default:
			all = append(all, fmt.Sprintf("something of the unknown kind %d has happened", n.Kind))
		}
	}
	return "the notice that " + strings.Join(all, " and that ")
}

func shownOutput(out []fsm.Output, i int) string {
	switch {
	case i >= len(out):
		return "nothing"
	case out[i].Call == 0:
		return fmt.Sprintf("the event %s of topic %s", Shown(out[i].Data), Shown([]byte(out[i].Topic)))
	case out[i].Err != "":
		return fmt.Sprintf("the answer %s with error %q to command %d", Shown(out[i].Data), out[i].Err, out[i].Call)
	}
	return fmt.Sprintf("the answer %s to command %d", Shown(out[i].Data), out[i].Call)
}
