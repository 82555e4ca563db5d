package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const (
	// A client retries until its context ends, and a test's context never does. So these turn a hang into a message.
	leaderlessMax = 5 * time.Minute
	standstillMax = 30 * time.Second // of real time

	superviseEvery = 10 * time.Second
)

// supervise runs until the test ends or a failure is found in the background. It reports that failure, and closes the
// clients, so that the test's calls return.
func (c *Cluster) supervise() {
	for fine := time.Now(); notify.Sleep(c.healthy, superviseEvery); c.rounds.Add(1) {
		if c.advancing.Load() || c.leaderNow(c.config.Group) != "" {
			fine = time.Now()
		} else if time.Since(fine) > leaderlessMax {
			c.fail(fmt.Errorf("the group has had no leader for %s: give your calls a deadline, or call Restart or Heal before them", leaderlessMax))
		}
	}
	if err := context.Cause(c.healthy); !errors.Is(err, errTestEnded) {
		c.t.Errorf("clustertest: %v", err)
		c.clients.close()
	}
}

var errTestEnded = errors.New("the test has ended")

// explainStandstill prints a hint if the simulated clock stops. Call it outside the bubble. It does not fail the test,
// which may only be slow or at a breakpoint.
func (c *Cluster) explainStandstill(test string) (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		for before := c.rounds.Load(); notify.Sleep(ctx, standstillMax); before = c.rounds.Load() {
			if c.rounds.Load() == before {
				fmt.Fprintf(os.Stderr, "clustertest: %s: simulated time has hardly advanced for %s. It stands still while a goroutine "+
					"waits for a socket or a mutex. If the test hangs, set Config.Loopback.\n", test, standstillMax)
				return
			}
		}
	}()
	return stop
}
