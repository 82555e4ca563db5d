package sharedlog

import "testing"

func TestFileBytes(t *testing.T) {
	for free, want := range map[uint64]uint64{100 << 30: 32 << 20, 256 << 20: 8 << 20, 32 << 20: 1 << 20, 31 << 20: 0, 0: 0} {
		l := New(Config{Free: func() (uint64, bool) { return free, true }})
		if got := l.fileBytes(); got != want {
			t.Errorf("with %d bytes free, the log takes %d, want %d", free, got, want)
		}
	}
}

func TestActivityForgetsEarlierSeconds(t *testing.T) {
	var a activity
	for _, step := range []struct{ second, want int }{{0, 1}, {0, 2}, {0, 3}, {1, 3}, {2, 1}, {2, 2}, {4, 1}} {
		if a.add(int64(step.second)); a.count() != step.want {
			t.Fatalf("in second %d: %d active writers, want %d", step.second, a.count(), step.want)
		}
	}
}
