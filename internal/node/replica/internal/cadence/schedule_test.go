package cadence

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestWhenASnapshotIsDue(t *testing.T) {
	now := time.Unix(1000, 0)
	large, dear := Snapshot{Bytes: 4 * Bytes}, Snapshot{RestUntil: now.Add(1)}
	for _, x := range []struct {
		name        string
		s           Schedule
		last        Snapshot
		fixed, want bool
	}{
		{"too little", Schedule{entries: Entries - 1, bytes: Bytes - 1}, Snapshot{}, false, false},
		{"entries", Schedule{entries: Entries}, Snapshot{}, false, true},
		{"bytes", Schedule{bytes: Bytes}, Snapshot{RestUntil: now}, false, true},
		{"a log below the state", Schedule{entries: Entries, bytes: 4*Bytes - 1}, large, false, false},
		{"a log like the state", Schedule{bytes: 4 * Bytes}, large, false, true},
		{"the machine rests", Schedule{entries: Entries, bytes: Bytes}, dear, false, false},
		{"a log in memory", Schedule{bytes: Bytes}, large, true, true},
		{"a log in memory, while the machine rests", Schedule{entries: Entries}, dear, true, true},
		{"set entries", Schedule{SetEntries: 10, entries: 10}, large, false, true},
		{"set bytes", Schedule{SetBytes: 10, bytes: 10}, dear, false, true},
		{"set values above the defaults", Schedule{SetEntries: 2 * Entries, SetBytes: 2 * Bytes, entries: Entries, bytes: Bytes}, Snapshot{}, false, false},
		{"set entries, and the default for bytes", Schedule{SetEntries: 2 * Entries, bytes: Bytes}, large, false, false},
		{"urgent", Schedule{urgentAt: 1}, dear, false, true},
	} {
		if got := x.s.IsDue(&x.last, x.fixed, func() time.Time { return now }); got != x.want {
			t.Errorf("%s: due is %t", x.name, got)
		}
	}
}

func TestSnapshotsTakeAFifthOfTheTimeAtMost(t *testing.T) {
	for range 100 {
		if rest := Rest(time.Second); rest < 4*time.Second || rest > 5*time.Second {
			t.Fatalf("a rest of %s", rest)
		}
	}
}

func TestAnOlderSnapshotCoversAPart(t *testing.T) {
	s := Schedule{SetEntries: 30}
	s.Restart(100)
	for range 100 {
		s.Add(10)
	}
	if got := s.Oldest(200); got != 150 {
		t.Errorf("the oldest that is worth it: %d", got)
	}
	s.Urge(180)
	if got := s.Oldest(200); got != 180 {
		t.Errorf("the oldest after an upgrade: %d", got)
	}
	for _, x := range []struct {
		snapshot engine.Position
		entries  int64
		due      bool
	}{{90, 100, true}, {201, 100, true}, {175, 25, true}, {180, 20, false}} {
		s.Cover(x.snapshot, 200)
		if due := s.IsDue(&Snapshot{}, false, time.Now); s.entries != x.entries || due != x.due {
			t.Errorf("after a snapshot at %d: %d entries, and due is %t", x.snapshot, s.entries, due)
		}
	}
}
