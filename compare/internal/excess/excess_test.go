package excess

import (
	"strings"
	"testing"
)

func TestExplain(t *testing.T) {
	const ms = 1000
	for _, c := range []struct {
		what string
		e    Evidence
		want string // "" if there is no excess
		tail bool
	}{
		{"near the least", Evidence{Least: 60 * ms, P50: 63 * ms, P99: 110 * ms, CPU: 1}, "", false},
		{"many times nothing", Evidence{Least: 100, P50: 2 * ms, P99: 20 * ms}, "", false},
		{"a queue", Evidence{Least: 60 * ms, P50: 120 * ms, Forwarded: 120 * ms, FellBehind: true}, "queue", false},
		{"no replica", Evidence{Least: 60 * ms, P50: 122 * ms, Forwarded: 120 * ms, CPU: 1}, "no replica", false},
		{"no follower reads", Evidence{Least: 60 * ms, P50: 122 * ms, Forwarded: 120 * ms, HasReplica: true}, "followers probably", false},
		{"too fast to be forwarded", Evidence{Least: 60 * ms, P50: 90 * ms, Forwarded: 120 * ms, CPU: 0.9}, "cores", false},
		{"too slow to be only forwarded", Evidence{Least: 60 * ms, P50: 400 * ms, Forwarded: 120 * ms}, "Neither", false},
		{"slow syncs", Evidence{IsWrite: true, Least: 40 * ms, P50: 55 * ms, Sync: 20 * ms, Commit: ms}, "sync under way", false},
		{"syncs or round trips", Evidence{IsWrite: true, Least: 25 * ms, P50: 43 * ms, Sync: 5 * ms, Commit: 20 * ms}, "would look the same", false},
		{"no pipeline", Evidence{IsWrite: true, Least: 60 * ms, P50: 90 * ms, Sync: 100, Commit: 60 * ms}, "one round trip", false},
		{"lost packets", Evidence{Least: 20 * ms, P50: 21 * ms, P99: 240 * ms, Loss: true}, "lost packet", true},
		{"a tail without a reason", Evidence{Least: 20 * ms, P50: 21 * ms, P99: 240 * ms}, "Neither", true},
	} {
		got := Explain(c.e)
		if (got.Text == "") != (c.want == "") || !strings.Contains(got.Text, c.want) || got.IsTail != c.tail {
			t.Errorf("%s: %+v", c.what, got)
		}
	}
}
