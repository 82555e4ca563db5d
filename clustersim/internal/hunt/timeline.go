package hunt

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/trace"
)

const (
	// foldWithin is the longest pause between two lines of which the second counts as a repeat.
	// Retries come ever more slowly, so the pause may grow with the time since the first.
	foldWithin = 5 * time.Second
	// longestLine is where the timeline cuts a line of a log off.
	longestLine = 400
)

var (
	// notable matches the lines of a log that belong into a timeline.
	notable = regexp.MustCompile(`^(WARN|ERROR)|^INFO msg="[^"]*\blead`)
	// number matches what differs between repeats, but not the digit of a name such as n1.
	number = regexp.MustCompile(`\b[0-9][0-9.a-zµ]*`)
	// identity matches the line of a log that has a node's name and its ID.
	identity = regexp.MustCompile(`^INFO msg="gossip runs" name=(\S+) node=(\S+)`)
)

// timeline returns the steps, and the warnings, errors and changes of leader, up to the failure.
// A line that repeats is shown once.
func timeline(lines []trace.Line) string {
	type event struct {
		trace.Line
		repeats int
		last    time.Duration
	}
	var events []*event
	latest := map[string]*event{}
	for _, l := range lines {
		key := l.Who + " " + l.Text
		if l.Kind == trace.Log && notable.MatchString(l.Text) {
			l.Text = strings.Replace(l.Text, " node="+l.Who, "", 1)
			key = l.Who + " " + number.ReplaceAllString(l.Text, "")
		} else if l.Kind != trace.Step && l.Kind != trace.Failure {
			continue
		}
		// A step that is taken twice is two events, unless nothing lies between them.
		if e := latest[key]; e != nil && l.At-e.last <= max(foldWithin, 2*(e.last-e.At)) && (l.Kind == trace.Log || e == events[len(events)-1]) {
			e.repeats, e.last = e.repeats+1, l.At
			continue
		}
		latest[key] = &event{Line: l, last: l.At}
		if events = append(events, latest[key]); l.Kind == trace.Failure {
			break
		}
	}
	var b strings.Builder
	for _, e := range events {
		if text := []rune(e.Text); e.Kind == trace.Log && len(text) > longestLine {
			e.Text = string(text[:longestLine]) + "..."
		}
		b.WriteString(row(e.Line))
		if e.repeats > 0 {
			fmt.Fprintf(&b, "  [and %d more until %s]", e.repeats, seconds(e.last))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// nodeNames replaces the IDs of nodes with their names. A second node of the name n1 is n1#2.
func nodeNames(lines []trace.Line) *strings.Replacer {
	var pairs []string
	nodes := map[string]int{}
	for _, l := range lines {
		m := identity.FindStringSubmatch(l.Text)
		if m == nil || slices.Contains(pairs, m[2]) {
			continue
		}
		name := m[1]
		if nodes[m[1]]++; nodes[m[1]] > 1 {
			name += fmt.Sprint("#", nodes[m[1]])
		}
		pairs = append(pairs, m[2], name)
	}
	return strings.NewReplacer(pairs...)
}
