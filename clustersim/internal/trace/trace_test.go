package trace

import (
	"slices"
	"strings"
	"testing"
)

func TestLinesComeBackBetweenOtherOutput(t *testing.T) {
	var out strings.Builder
	w := NewWriter(&out)
	w.Printf(History, "client1", "waits in the buffer")
	w.Printf(Failure, "a check", "two\nlines, a\ttab and %d", 1)
	const foreign = "panic: no\n\ngoroutine 1:\n\tfile.go:1\nx\tnot a time\ta\tb\n"
	out.WriteString(foreign)
	w.Printf(Passed, "", "")

	lines, rest := Parse(out.String())
	for i := range lines {
		lines[i].At = 0
	}
	want := []Line{{History, 0, "client1", "waits in the buffer"}, {Failure, 0, "a check", "two\nlines, a\ttab and 1"}, {Kind: Passed}}
	if !slices.Equal(lines, want) || rest != foreign {
		t.Errorf("lines %v, and the rest %q", lines, rest)
	}
}

func TestParseReadsMicroseconds(t *testing.T) {
	if lines, _ := Parse("S\t1500000\tfault\tcut off in the midd"); len(lines) != 1 || lines[0].At.Seconds() != 1.5 {
		t.Error(lines)
	}
}
