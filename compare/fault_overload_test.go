package compare

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
)

// backlogged executes 200 operations a second, also those whose callers have gone.
type backlogged struct {
	Client
	backlogMax time.Duration

	mu   sync.Mutex
	free time.Time
}

func (b *backlogged) Do(ctx context.Context, _ Op) (Answer, error) {
	b.mu.Lock()
	wait := max(0, time.Until(b.free)) + 5*time.Millisecond
	if wait > b.backlogMax {
		b.mu.Unlock()
		return Answer{}, client.ErrBusy
	}
	b.free = time.Now().Add(wait)
	b.mu.Unlock()
	select {
	case <-time.After(wait):
		return Answer{}, nil
	case <-ctx.Done():
		return Answer{}, ctx.Err()
	}
}

func TestSpikeTellsSheddingFromCollapse(t *testing.T) {
	for backlogMax, collapses := range map[time.Duration]bool{1500 * time.Millisecond: false, time.Hour: true} {
		synctest.Test(t, func(t *testing.T) {
			c := &spiked{to: &backlogged{backlogMax: backlogMax}, draws: newKeyspace(Work{}, [][]byte{{1}}).client(0), spike: Spike{Capacity: 200}}
			c.send(t.Context())
			if s := c.spike; s.Sent < 590 || s.Sent > 610 || (s.Succeeded < 190) != collapses {
				t.Errorf("with a backlog of up to %s: %#v", backlogMax, s)
			}
		})
	}
}

func TestRecoveryEndsWithTheLastSlowAnswer(t *testing.T) {
	timeline := []Tick{{AtS: -0.5, MaxUS: 2e5}, {AtS: 3, Failed: 1}, {AtS: 7.9, MaxUS: 1e6}, {AtS: 9, MaxUS: 3e5}}
	if got := recoveryAfter(timeline, 6, promptWithin); got != 2 {
		t.Errorf("got %g s", got)
	}
}
