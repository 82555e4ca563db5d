package poison

import (
	"strconv"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// The writers a, b and c lead in turn. A is a after a restart in the same term.
var writers = map[byte]Writer{'a': {1, 1}, 'A': {1, 9}, 'b': {2, 2}, 'c': {3, 3}}

// observed takes a log whose positions begin at 1. An entry is its writer, alone for a command, with "d" for a
// decision, "t" for a tick, or the position that a note names.
func observed(log string) *Decider {
	d := new(Decider)
	for i, word := range strings.Fields(log) {
		w, kind := writers[word[0]], engine.KindControl
		var body []byte
		switch answered, err := strconv.Atoi(word[1:]); {
		case err == nil:
			body = HandoverNote(engine.Position(answered))
		case word[1:] == "d":
			body = Decision{At: 1}.Body()
		case word[1:] == "t":
			body = []byte{byte(codec.ControlTick)}
		default:
			kind = engine.KindCommand
		}
		data := codec.AppendEntry(nil, w.Origin, 0, 0, &service.Command{Data: body}, false)
		d.Observe(&engine.Entry{Position: engine.Position(i + 1), Term: w.Term, Kind: kind, Data: data})
	}
	return d
}

func TestWhoMaySkipTheSecondEntry(t *testing.T) {
	for log, want := range map[string]string{
		"a":                "", // not seen yet
		"a a a":            "a",
		"a a b":            "",
		"a a A":            "",
		"a b":              "b",
		"a a a1":           "aAbc",
		"a a a2":           "", // it was answered
		"a a a1 ad":        "aAbc",
		"a a a1 a":         "a", // the handover has failed, and this may be a retry
		"a a a1 at":        "a",
		"a a a1 b":         "b",
		"a a a1 bd":        "b",
		"a a a1 A":         "A",
		"a a a1 b c":       "",
		"a a a1 b b0":      "aAbc",
		"a a a1 b0 c":      "c",
		"a a a1 b b2":      "",
		"a a b0":           "", // b cannot speak for a
		"a a a2 b b0":      "",
		"a a a1 a a1 bt b": "b",
	} {
		d, got := observed(log), ""
		for _, name := range []byte("aAbc") {
			if d.MaySkip(writers[name], 2, true) {
				got += string(name)
			}
		}
		if got != want {
			t.Errorf("%s: %q, want %q", log, got, want)
		}
	}
	if observed("a a a1").MaySkip(writers['c'], 2, false) {
		t.Error("c may skip, although the rest of its log may have an entry of b")
	}
}

func TestFollowersWaitForTheHeirOfANote(t *testing.T) {
	for log, want := range map[string]bool{"a a": true, "a a b": true, "a a a1": false, "a a a1 b": false, "a a a1 at": true} {
		if got := observed(log).Lapsed(writers['b'].Term, 2); got != want {
			t.Errorf("%s: %v", log, got)
		}
	}
}
