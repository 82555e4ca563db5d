package recent

import (
	"testing"
	"time"
)

func TestLeastForgets(t *testing.T) {
	var s Least
	s.Add(1)
	for n := 2; n <= 2*Window; n++ {
		if s.Add(5); s.Get() != 1 {
			t.Fatalf("%d after %d samples", s.Get(), n)
		}
	}
	if s.Add(5); s.Get() != 5 {
		t.Errorf("still %d", s.Get())
	}
}

func TestLeastFollowsAJump(t *testing.T) {
	var s Least
	for i, step := range [][2]time.Duration{{1, 1}, {80, 1}, {80, 1}, {8, 1}, {90, 1}, {90, 1}, {85, 85}, {80, 80}, {2, 2}} {
		if s.Add(step[0]); s.Get() != step[1] {
			t.Fatalf("after sample %d: %d", i, s.Get())
		}
	}
}
