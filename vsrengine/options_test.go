package vsrengine

import "testing"

func TestOnlyMemoryModeTellsOfLargeCommits(t *testing.T) {
	for _, memory := range []bool{false, true} {
		if tells := (&settings{memory: memory}).core().LargeCommit > 0; tells != memory {
			t.Errorf("memory mode %t: large commits are told at once: %t", memory, tells)
		}
	}
}
