package consumers

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

func TestAnOlderTableDoesNotShortenAnAttempt(t *testing.T) {
	g := &group{t: t}
	g.do(service.ConsumerCreate, "a", service.EventID{})
	g.emit("a", nil)
	first, second := g.list[0], g.list[0]
	first.Turn, second.Turn = Turn{ID: 1, Lease: time.Second}, Turn{ID: 2, Lease: time.Second}
	var stalls Stalls
	now := time.Unix(1, 0)
	expect := func(after time.Duration, c *Consumer, want bool) {
		t.Helper()
		now = now.Add(after)
		if got := stalls.Observe(&g.Table, c, now); got != want {
			t.Errorf("turn %d at %d s: stalled is %t", c.Turn.ID, now.Unix(), got)
		}
	}
	expect(0, &first, false)
	expect(time.Minute, &first, true)
	expect(0, &second, false)
	expect(0, &first, false)
	expect(0, &second, false)
	expect(90*time.Second, &second, false)
	expect(time.Minute, &second, true)
}
