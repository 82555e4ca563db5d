package enginekit_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
)

func TestRoundsOverlapAtADistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wakes := make(chan struct{}, 1)
		q := enginekit.NewReads(func() { wakes <- struct{}{} })
		q.Open()
		read := func() { q.ReadIndexAsync(func(engine.Position, error) {}) }
		for range 2 {
			read()
			if <-wakes; q.TakeIfDue(0) == nil {
				t.Fatal("a read waits although no round is under way")
			}
		}
		for _, underWay := range []int{1, 30} {
			began := time.Now()
			read()
			if <-wakes; q.TakeIfDue(underWay) != nil {
				t.Fatal("a round begins right after another")
			}
			read()
			<-wakes // by the timer
			if r := q.TakeIfDue(underWay); r == nil || r.Callers() != 2 || time.Since(began) != enginekit.ReadRoundGap(underWay) {
				t.Fatalf("with %d rounds under way: round %+v after %s", underWay, r, time.Since(began))
			}
		}
		time.Sleep(time.Hour)
		read()
		if <-wakes; q.TakeIfDue(enginekit.ReadRoundsMax) != nil {
			t.Error("too many rounds overlap")
		}
		if q.TakeIfDue(enginekit.ReadRoundsMax-1) == nil {
			t.Error("a read waits although the last round began long ago")
		}
	})
}
