package cadence

import (
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestWhenASnapshotIsDueEarly(t *testing.T) {
	now := time.Unix(1000, 0)
	slow, padded := logCosts{work: ReplayTime}, logCosts{disk: 2 * DiskBytes, since: now}
	large := Snapshot{Bytes: 4 * DiskBytes}
	for _, x := range []struct {
		name string
		s    Schedule
		last Snapshot
		want bool
	}{
		{"too little", Schedule{costs: logCosts{work: ReplayTime - 1, disk: DiskBytes - 1}}, Snapshot{}, false},
		{"slow", Schedule{costs: slow}, Snapshot{Bytes: DiskBytes}, true},
		{"slow, with a large state", Schedule{costs: slow}, large, false},
		{"as slow as the state is large", Schedule{costs: logCosts{work: 4 * ReplayTime}}, large, true},
		{"the machine rests", Schedule{costs: slow}, Snapshot{RestUntil: now.Add(1)}, false},
		{"padded", Schedule{costs: padded}, Snapshot{}, true},
		{"padded, with a large state", Schedule{costs: padded}, large, false},
		{"dense and busy", Schedule{costs: padded, bytes: 2 * DiskBytes}, Snapshot{}, false},
		{"dense", Schedule{costs: logCosts{disk: DiskBytes, since: now.Add(-busyWithin)}, bytes: DiskBytes}, Snapshot{}, true},
		{"set entries", Schedule{SetEntries: Entries, costs: slow}, Snapshot{}, false},
		{"set bytes", Schedule{SetBytes: Bytes, costs: padded}, Snapshot{}, false},
	} {
		if got := x.s.IsDueEarly(&x.last, 0, func() time.Time { return now }); got != x.want {
			t.Errorf("%s: due is %t", x.name, got)
		}
	}
	if s := (Schedule{costs: padded}); s.IsDueEarly(&Snapshot{}, large.Bytes, time.Now) {
		t.Error("a state that has become large counts as small")
	}
}

// afterSnapshot returns what an engine keeps after so much more log, with an entry for each 4 KiB.
func afterSnapshot(all []engine.StoredSnapshot, log, size int64, choose func([]engine.StoredSnapshot) []int) (kept []engine.StoredSnapshot) {
	for i := range all {
		all[i].LogBytes += log
		all[i].LogEntries += log >> 12
	}
	all = append(all, engine.StoredSnapshot{At: all[len(all)-1].At + engine.Position(log>>12), Bytes: size})
	keep := choose(all)
	for i, s := range all {
		if i >= len(all)-2 || slices.Contains(keep, i) {
			kept = append(kept, s)
		}
	}
	return kept
}

func TestHistoryIsLongWhateverTheInterval(t *testing.T) {
	for _, interval := range []int64{64 << 10, 2 << 20, historyStep - 1, DiskBytes} {
		all := []engine.StoredSnapshot{{}}
		for written := int64(0); written < 5*historyBytes; written += interval {
			all = afterSnapshot(all, interval, 1000, ForHistory)
			if has := all[0].LogBytes; len(all) > 7 || has > historyBytes || has < min(written, 32<<20) {
				t.Fatalf("with a snapshot every %d bytes: %+v", interval, all)
			}
		}
	}
}

func TestLargeStateKeepsTwoSnapshots(t *testing.T) {
	all := []engine.StoredSnapshot{{}}
	for range 5 {
		if all = afterSnapshot(all, 1<<20, historyBytes/3, ForHistory); len(all) != 2 {
			t.Fatalf("%+v", all)
		}
	}
}

func TestLogStaysForTheBackupWithinItsLimit(t *testing.T) {
	for has, want := range map[engine.Position]engine.Position{0: 0, 4095: 0, 4096: 4096, 9000: 8192} {
		all := []engine.StoredSnapshot{{}}
		for i := range 100 {
			all = afterSnapshot(all, DiskBytes, 1000, func(all []engine.StoredSnapshot) []int { return ForBackup(all, has) })
			if i == 50 && all[0].At != want || all[0].LogBytes > backlogBytes || len(all) > 3 {
				t.Fatalf("the backup has %d: %+v", has, all)
			}
		}
	}
}
