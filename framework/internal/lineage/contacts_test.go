package lineage

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// together lets each process work while it reaches the others.
func together(all ...*process) {
	for i, p := range all {
		p.work(2, slices.Delete(slices.Clone(all), i, i+1)...)
	}
}

// withAcceptedImages has three running nodes, and older images of the first two that an operator has accepted.
func withAcceptedImages(t *testing.T, test func(t *testing.T, a, b, c, cloneA, cloneB *process)) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := startProcess(t, "a", Record{}), startProcess(t, "b", Record{}), startProcess(t, "c", Record{})
		together(a, b, c)
		imageA, _ := a.image()
		imageB, _ := b.image()
		together(a, b, c)
		test(t, a, b, c, startProcess(t, "a", imageA.Accepted(time.Now())), startProcess(t, "b", imageB.Accepted(time.Now())))
	})
}

func (p *process) restarted(t *testing.T) *process {
	p.stop()
	disk, _ := p.image()
	return startProcess(t, p.id, disk)
}

func (p *process) expectOnlyReports(t *testing.T) {
	t.Helper()
	if s := p.Status(); s == nil || s.Refused || len(s.Conflicts) == 0 {
		t.Errorf("node %s has the status %+v", p.id, s)
	}
}

func TestAnAcceptedCloneEndsNoTwin(t *testing.T) {
	withAcceptedImages(t, func(t *testing.T, a, _, _, cloneA, _ *process) {
		a.CheckTwin("there", cloneA.ShowTwin())
		cloneA.CheckTwin("here", a.ShowTwin())
		a.expectOnlyReports(t)
		cloneA.expectOnlyReports(t)
	})
}

func TestAnAcceptedCloneIsNoWitness(t *testing.T) {
	withAcceptedImages(t, func(t *testing.T, _, b, _, cloneA, cloneB *process) {
		together(cloneA, cloneB)
		b = b.restarted(t) // so it has heard from nobody else
		if _, err := meet(cloneA, b); err == nil {
			t.Error("the clone passes")
		}
		b.expectOnlyReports(t)
	})
}

func TestAnAcceptedCloneWaitsForTheOriginalToStop(t *testing.T) {
	withAcceptedImages(t, func(t *testing.T, a, b, c, cloneA, _ *process) {
		for range 3 * silentTicks { // the cluster is idle
			if _, err := meet(cloneA, b); err == nil {
				t.Fatal("the clone passes beside its original")
			}
			time.Sleep(time.Second)
		}
		b.expectOnlyReports(t)
		c = c.restarted(t)
		if _, err := meet(cloneA, c); err == nil {
			t.Fatal("the clone passes with a node that has just started")
		}

		a.stop()
		together(b, c)
		time.Sleep(silentTicks * time.Second)
		if own, others := meet(cloneA, c); own != nil || others != nil || c.Status() != nil {
			t.Fatalf("without the original, the clone says %v, and the witness %v, with %+v", own, others, c.Status())
		}
		a = a.restarted(t)
		_, _ = meet(a, c)
		a.CheckTwin("there", cloneA.ShowTwin())
		if synctest.Wait(); !a.ended.Load() {
			t.Errorf("the original that returns has %+v", a.Status())
		}
	})
}

func TestAMinorityThatFollowsAnAcceptedCloneClosesNothing(t *testing.T) {
	withAcceptedImages(t, func(t *testing.T, a, b, c, cloneA, _ *process) {
		follow := func(p *process) *process {
			p = p.restarted(t)
			time.Sleep(greetingTicks * time.Second)
			if _, err := meet(cloneA, p); err != nil {
				t.Fatal(err)
			}
			return p
		}
		c = follow(c)
		a.work(2*silentTicks, b, c)
		a.expectOnlyReports(t)
		if a.work(2*silentTicks, follow(b), c); !a.isRefused() {
			t.Error("the original goes on against the majority")
		}
	})
}

func TestALeapOutlivesTheStartsBeforeIt(t *testing.T) {
	var p Past
	for start := range uint64(3 * startsMax) {
		if p = p.next(start); start == startsMax {
			p = p.leap(1000, 0)
		}
		if len(p.Starts) > startsMax || p.Has(Mark{2000, 500}) != (start >= startsMax) {
			t.Fatalf("after start %d: %v", start, p)
		}
	}
}
