package compare

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// Share describes the operations that did not succeed: either all that the state machine refused,
// or all that failed with an error. Tables have a row for each Share.
type Share struct{ Name, Text string }

// Shares returns the shares over all rounds whose figures can be trusted. It returns none if
// all operations succeeded.
func (l Load) Shares() []Share {
	var done, refused int64
	errors := map[string]int64{}
	for _, r := range l.Rounds {
		if r.Problem == "" {
			done, refused = done+r.Done, refused+r.Refused
			addCounts(errors, r.Errors)
		}
	}
	return sharesOf(done, refused, errors)
}

// Shares returns the shares over all rounds.
func (f Fault) Shares() []Share {
	var done, refused int64
	for _, r := range f.Rounds {
		refused += r.Refused
		for _, t := range r.Timeline {
			done += t.Done
		}
	}
	return sharesOf(done, refused, nil) // errors have a column of their own
}

func sharesOf(done, refused int64, errors map[string]int64) []Share {
	var out []Share
	if refused > 0 {
		out = append(out, Share{"refused", figure.Percent(float64(refused)/float64(max(done, refused))) +
			" of these: the state machine executed and refused the command"})
	}
	if failed := total(errors); failed > 0 {
		kinds := slices.SortedFunc(maps.Keys(errors), func(a, b string) int { return cmp.Or(cmp.Compare(errors[b], errors[a]), cmp.Compare(a, b)) })
		out = append(out, Share{"failed", fmt.Sprintf("%s more, not counted above: %s", figure.Whole(failed), figure.List(kinds))})
	}
	return out
}

func addCounts(to, from map[string]int64) {
	for kind, n := range from {
		to[kind] += n
	}
}

func total(counts map[string]int64) (n int64) {
	for _, x := range counts {
		n += x
	}
	return n
}
