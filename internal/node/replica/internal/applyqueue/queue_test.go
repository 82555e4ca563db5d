package applyqueue

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestEntriesOverTheLimitAreDroppedUntilTheApplierHasCaughtUp(t *testing.T) {
	q := New[int](100 + service.EntryOverhead)
	for i, size := range []int{60, 60, 0} {
		at := engine.Position(i + 1)
		q.Announce([]engine.Entry{{Position: at, Data: make([]byte, size)}}, at)
	}
	if got := q.Take(nil); len(got.Entries) != 1 || !got.Behind || got.Through != 3 {
		t.Fatalf("%+v", got)
	}
	if q.EndBehind(2) || !q.EndBehind(3) {
		t.Fatal("it must accept entries again at position 3, and no earlier")
	}
	q.Announce([]engine.Entry{{Position: 4}}, 4)
	if got := q.Take(nil); len(got.Entries) != 1 || got.Behind {
		t.Fatalf("%+v", got)
	}
}

func TestNoJobIsLostAtClose(t *testing.T) {
	q, calls := New[int](0), 0
	job := func(a *int) {
		if a == nil {
			calls++
		}
	}
	q.Do(job)
	left := q.Close()
	q.Do(job)
	if len(left) != 1 || calls != 1 {
		t.Errorf("%d jobs were left, and %d were called without an applier", len(left), calls)
	}
}

func TestVerifyFindsAWrongCount(t *testing.T) {
	q := New[int](10)
	q.bytes = 1
	if q.Verify() == nil {
		t.Error("an empty queue may have bytes")
	}
}
