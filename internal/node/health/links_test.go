package health_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/health"
)

func TestWhichProbeIsSlow(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		link health.Link
		slow bool
	}{
		"a local network":             {health.Link{RoundTrip: ms, Bytes: 1e6, Took: 10 * ms}, false},
		"narrow, but quick enough":    {health.Link{RoundTrip: ms / 10, Bytes: 1e6, Took: 150 * ms}, false},
		"10 Mbit/s":                   {health.Link{RoundTrip: ms, Bytes: 250e3, Took: 200 * ms}, true},
		"another continent":           {health.Link{RoundTrip: 300 * ms, Bytes: 60e3, Took: 900 * ms}, false},
		"80 ms with lost packets":     {health.Link{RoundTrip: 80 * ms, Bytes: 60e3, Took: 500 * ms}, false},
		"a wide link's full queue":    {health.Link{RoundTrip: 50 * ms, Bytes: 250e3, Took: 300 * ms}, false},
		"a narrow link's full queue":  {health.Link{RoundTrip: 400 * ms, Bytes: 60e3, Took: 2000 * ms}, true},
		"a delay beyond the timeout":  {health.Link{RoundTrip: 3000 * ms, Bytes: 60e3, Took: 2000 * ms}, false},
		"one that was never measured": {health.Link{}, false},
	} {
		if got := c.link.IsSlow(); got != c.slow {
			t.Errorf("%s: slow is %t", name, got)
		}
	}
}

func TestWhoLeadsInsteadOfANodeWithNarrowLinks(t *testing.T) {
	links := map[byte]health.Link{
		'n': {RoundTrip: time.Millisecond, Bytes: 60e3, Took: time.Second},           // narrow
		'9': {RoundTrip: time.Millisecond, Bytes: 540e3, Took: time.Second},          // nine times as wide
		'x': {RoundTrip: time.Millisecond, Bytes: 600e3, Took: time.Second},          // ten times
		'w': {RoundTrip: time.Millisecond, Bytes: 1e6, Took: 10 * time.Millisecond},  // wide
		'f': {RoundTrip: 200 * time.Millisecond, Bytes: 60e3, Took: time.Second / 2}, // far
	}
	for name, c := range map[string]struct {
		voters, measured   string // "abn": from a to b it is narrow. The leader is a.
		successors, narrow string
	}{
		"its port":                  {"abc", "abn acn bcx cbw", "cb", "bc"},
		"less than tenfold":         {"abc", "abn acn bc9 cb9", "", ""},
		"all are narrow":            {"abc", "abn acn bcn cbn", "", ""},
		"distance":                  {"abc", "abf acf bcw cbw", "", ""},
		"a quorum does without it":  {"abc", "abn acw bcw cbw", "", "b"},
		"only one is better":        {"abc", "abn acn bcn cbw", "c", "bc"},
		"the others did not answer": {"abc", "abn acn", "", ""},
		"one is down":               {"abc", "abn baw", "b", "b"},
		"five voters":               {"abcde", "abw acn adn aen bcw bdn ben cdw cew", "c", "cde"},
		"too few were measured":     {"abcde", "abn bcw bdw bew", "", "b"},
		"another group":             {"ade", "abn acn bcw cbw", "", "bc"},
		"a single voter":            {"a", "abn baw", "", "b"},
	} {
		all := health.Links{}
		for m := c.measured; m != ""; m = m[min(4, len(m)):] {
			from := engine.NodeID(m[:1])
			if all[from] == nil {
				all[from] = map[engine.NodeID]health.Link{}
			}
			all[from][engine.NodeID(m[1:2])] = links[m[2]]
		}
		if got := all.Successors("a", oneLetterEach(c.voters)); !slices.Equal(got, oneLetterEach(c.successors)) {
			t.Errorf("%s: the successors are %v, not %q", name, got, c.successors)
		}
		var narrow []engine.NodeID
		if found := all.Narrow("a"); found != nil {
			narrow = slices.Sorted(maps.Keys(found.To))
		}
		if !slices.Equal(narrow, oneLetterEach(c.narrow)) {
			t.Errorf("%s: the links to %v are narrow, not to %q", name, narrow, c.narrow)
		}
	}
}

func oneLetterEach(letters string) (ids []engine.NodeID) {
	for _, l := range letters {
		ids = append(ids, engine.NodeID(l))
	}
	return ids
}
