package oom

import (
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/memlimit"
)

func TestVictim(t *testing.T) {
	// A row has the free MiB of 1,024, the MiB of the processes 1 and 2, and the victim.
	for name, rows := range map[string][][4]int64{
		"the growing one, not the largest":      {{200, 700, 20, 0}, {40, 701, 179, 2}},
		"not one that grew earlier":             {{900, 20, 20, 0}, {130, 790, 20, 0}, {110, 810, 20, 0}, {45, 810, 85, 2}},
		"not a neighbor's small burst":          {{130, 20, 700, 0}, {70, 20, 760, 0}, {40, 50, 760, 2}},
		"a new process":                         {{200, 700, 0, 0}, {40, 700, 160, 2}},
		"a slow leak":                           {{64, 700, 100, 0}, {58, 700, 106, 0}, {52, 700, 112, 0}, {47, 700, 117, 2}},
		"none within the reserve":               {{900, 20, 20, 0}, {50, 870, 20, 0}, {50, 870, 20, 0}},
		"none if the node has grown":            {{200, 300, 20, 0}, {40, 305, 20, 0}, {38, 307, 20, 0}},
		"one that grows after the node":         {{200, 300, 20, 0}, {40, 300, 20, 0}, {25, 300, 35, 2}},
		"none at the first sample":              {{10, 900, 20, 0}, {10, 900, 20, 0}},
		"two in turn":                           {{900, 20, 20, 0}, {40, 500, 400, 1}, {500, 0, 440, 0}, {30, 0, 910, 2}},
		"no second while the first is released": {{200, 700, 20, 0}, {40, 701, 179, 2}, {40, 701, 0, 0}},
	} {
		var p policy
		for i, r := range rows {
			now := sample{memlimit.Headroom{Limit: 1 << 30, Free: r[0] << 20}, map[int]int64{1: r[1] << 20, 2: r[2] << 20}}
			if got := p.victim(now); got != int(r[3]) {
				t.Errorf("%s: sample %d kills %d, want %d", name, i, got, r[3])
			}
		}
	}
}

func TestNextSampleComesBeforeTheLimit(t *testing.T) {
	for free := int64(48 << 20); free < 1<<40; free *= 2 {
		if d := interval(memlimit.Headroom{Limit: 1 << 40, Free: free}); int64(d)*fastestGrowth >= free {
			t.Errorf("with %d MiB free, the next sample is after %s", free>>20, d)
		}
	}
}
