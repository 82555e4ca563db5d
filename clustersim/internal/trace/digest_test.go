package trace

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// A script is a run, with everything that may differ from another.
type script struct {
	log, packet, afterEnd string
	offset                int64
	pause                 time.Duration
	panics                bool
}

func (s script) run(t *testing.T) (lines []Line) {
	synctest.Test(t, func(*testing.T) {
		var out strings.Builder
		w := NewWriter(&out)
		w.Observe("n1", "file", nil, s.offset)
		time.Sleep(s.pause)
		w.Observe("n1", "n2", []byte(s.packet))
		time.Sleep(time.Second - s.pause)
		w.Observe("n2", "n1", nil)
		w.Printf(Log, "n1", "%s", s.log)
		if !s.panics {
			w.End("7 turns")
			w.Printf(Stacks, "", "%s", s.afterEnd)
		}
		lines, _ = Parse(out.String())
	})
	return lines
}

func TestWhatADigestCovers(t *testing.T) {
	for name, c := range map[string]struct {
		a, b script
		// first is a part of the first line of b that differs, or "" if the runs count as equal.
		first string
	}{
		"a log line":            {script{log: "term 1"}, script{log: "term 2"}, "term 2"},
		"a short number":        {script{log: "sum 0x1f"}, script{log: "sum 0x2f"}, "0x2f"},
		"a packet's bytes":      {script{packet: "a"}, script{packet: "b"}, "N 1s"},
		"a packet's time":       {script{}, script{pause: time.Nanosecond}, "N 1s"},
		"a disk's operation":    {script{}, script{offset: 1}, "N 0s"},
		"a packet, and a panic": {script{panics: true}, script{packet: "b", panics: true}, "N 1s"},
		"the end":               {script{panics: true}, script{}, "N 1s"},
		"an address":            {script{log: "&{0xc000012340}"}, script{log: "&{0x1c000456780}"}, ""},
		"a logged stack":        {script{log: `failed stack="goroutine 7`}, script{log: `failed stack="goroutine 9`}, ""},
		"what follows the end":  {script{afterEnd: "a"}, script{afterEnd: "b"}, ""},
	} {
		a, b := c.a.run(t), c.b.run(t)
		_, inB := FirstDifference(a, b)
		if isEqual := c.first == ""; (Digest(a) == Digest(b)) != isEqual || (inB == "") != isEqual || !strings.Contains(inB, c.first) {
			t.Errorf("%s: the digests are %s and %s, and the first difference is %q", name, Digest(a), Digest(b), inB)
		}
	}
}
