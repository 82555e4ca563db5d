package followers

import (
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// TestProgress looks at a follower every 10 seconds for 10 minutes. The function of each row returns the
// follower's newest entry, and the leader's first entry and commit position, at a given second.
func TestProgress(t *testing.T) {
	const never = -1
	for _, row := range []struct {
		name      string
		megabytes int64
		at        func(s int) (stored, first, commit int)
		from, to  int // the first and the last second at which the follower is stuck
		why       string
	}{
		{"resting", 0, func(int) (int, int, int) { return 50, 1, 50 }, never, never, ""},
		{"resting after a snapshot", 0, func(int) (int, int, int) { return 50, 51, 50 }, never, never, ""},
		{"always some seconds behind", 0, func(s int) (int, int, int) { return 100 * s, 1, 100*s + 900 }, never, never, ""},
		{"catches up slowly", 0, func(s int) (int, int, int) { return 101 * s, 1, 100*s + 1e6 }, never, never, ""},
		{"one large snapshot, then the log", 400, func(s int) (int, int, int) {
			if s < 400 {
				return 5, 1000, 100*s + 2000
			}
			return 1500 + 150*(s-400), 1000, 100*s + 2000
		}, never, never, ""},
		{"refuses the last entry of a resting group", 0, func(int) (int, int, int) { return 49, 1, 50 }, 30, 600, "stores none"},
		{"refuses entries for a while", 0, func(s int) (int, int, int) { return 5 + min(s/200, 1)*45, 1, 50 }, 30, 190, "stores none"},
		{"falls behind", 0, func(s int) (int, int, int) { return 50 * s, 1, 100*s + 1000 }, 30, 600, "no faster"},
		{"refuses a snapshot", 100, func(int) (int, int, int) { return 5, 1000, 1000 }, 130, 600, "needs a snapshot"},
		{"snapshot after snapshot", 5000, func(s int) (int, int, int) { return 100 * (s / 20 * 20), 100*s + 1000, 100*s + 2000 }, 40, 600, "snapshot after"},
		{"small snapshots in quick succession", 1, func(s int) (int, int, int) { return 100 * s, 100*s + 300, 100*s + 400 }, 30, 600, "snapshot after"},
	} {
		var h progress
		from, to := never, never
		for s := 0; s <= 600; s += 10 {
			stored, first, commit := row.at(s)
			var why string
			h, why = h.next(sample{time.Unix(int64(s), 0), engine.Position(stored), engine.Position(first), engine.Position(commit), row.megabytes << 20, 0})
			if why == "" {
				continue
			}
			if to = s; from == never {
				from = s
			}
			if !strings.Contains(why, row.why) {
				t.Errorf("%s, at second %d: %s", row.name, s, why)
			}
		}
		if from != row.from || to != row.to {
			t.Errorf("%s: stuck from second %d to %d, want %d to %d", row.name, from, to, row.from, row.to)
		}
	}
}

func TestSlowTransferIsProgressUnlessItStartsOver(t *testing.T) {
	for name, row := range map[string]struct {
		kilobytes func(s int64) int64
		stuck     bool
	}{
		"advances":         {func(s int64) int64 { return 20 * s }, false},
		"stops":            {func(s int64) int64 { return 20 * min(s, 100) }, true},
		"starts over once": {func(s int64) int64 { return 20 * (s % 200) }, false},
		"starts over":      {func(s int64) int64 { return 20 * (s % 70) }, true},
	} {
		for _, first := range []engine.Position{1, 40} { // from the log, and as a snapshot
			var h progress
			var why string
			for s := int64(0); s <= 300; s += 10 {
				h, why = h.next(sample{at: time.Unix(s, 0), first: first, commit: 50, transferred: row.kilobytes(s) << 10})
			}
			if (why != "") != row.stuck {
				t.Errorf("%s, with a log from %d: %q", name, first, why)
			}
		}
	}
}
