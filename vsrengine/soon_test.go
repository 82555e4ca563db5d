package vsrengine

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// The round trips from the leader to its backups. All times in this file are virtual.
const (
	nearTrip = soonInterval / 20
	farTrip  = 3 * nearTrip
)

// withNearAndFar runs a test with a group in which one backup answers sooner than the other.
func withNearAndFar(t *testing.T, durability string, f func(t *testing.T, lead, near, far *node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOn(t, testnet.InMemory(memnet.Quality{Delay: nearTrip / 2}), 3)
		defer c.Close()
		for _, n := range c.Nodes {
			n.Config.Durability = durability
		}
		c.Start()
		lead := c.Leader()
		near, far := c.Others(lead)[0], c.Others(lead)[1]
		lead.Faults.Delay(far.ID, farTrip-nearTrip, 0)
		far.Host.UntilThrough(lead.Write("connect"))
		lead.Write("wake")
		time.Sleep(tick)
		f(t, lead, near, far)
	})
}

// timeOfWrite returns how long a small command takes.
func (n *node) timeOfWrite() time.Duration {
	began := time.Now()
	n.Write("a")
	return time.Since(began)
}

// lastFrameFrom identifies the newest frame that has arrived from another node.
func (n *node) lastFrameFrom(from *node) int64 { return n.E.hub.link(from.ID).heard.after.Load() }

func TestBatchesShareFrames(t *testing.T) {
	const batches = 100
	for _, c := range []struct {
		name, durability string
		bytes            int
		pause            time.Duration
		least, most      int // frames to the far backup
	}{
		{"small batches in memory", "memory", 1, 0, batches / 25, batches / 10},
		{"with pauses", "memory", 1, soonInterval, batches, batches},
		{"large batches", "memory", soonBytesMax, 0, batches, batches},
		{"on disk", "disk", 1, 0, batches, batches},
	} {
		t.Run(c.name, func(t *testing.T) {
			withNearAndFar(t, c.durability, func(t *testing.T, lead, near, far *node) {
				toNear, toFar := map[int64]bool{}, map[int64]bool{}
				for range batches {
					lead.Write(strings.Repeat("a", c.bytes))
					toNear[near.lastFrameFrom(lead)], toFar[far.lastFrameFrom(lead)] = true, true
					time.Sleep(c.pause)
				}
				if len(toNear) != batches || len(toFar) < c.least || len(toFar) > c.most {
					t.Errorf("%d batches: %d frames to the near backup and %d to the far one, want %d and %d to %d",
						batches, len(toNear), len(toFar), batches, c.least, c.most)
				}
			})
		})
	}
}

// TestLastBatchesDoNotWaitForAHeartbeat: the far backup soon has the batches after which no other one comes.
func TestLastBatchesDoNotWaitForAHeartbeat(t *testing.T) {
	withNearAndFar(t, "memory", func(t *testing.T, lead, _, far *node) {
		for range 3 {
			lead.Write("a")
		}
		if far.head() == lead.head() {
			t.Fatal("no batch waits")
		}
		time.Sleep(soonInterval + nearTrip)
		if got, want := far.head(), lead.head(); got != want {
			t.Errorf("the far backup has op %d, and the leader %d", got, want)
		}
	})
}

// TestNearBackupFails: only one command waits for the far backup's next frame.
func TestNearBackupFails(t *testing.T) {
	withNearAndFar(t, "memory", func(t *testing.T, lead, near, _ *node) {
		lead.Write("a")
		near.Cut()
		if took := lead.timeOfWrite(); took <= farTrip || took > soonInterval+farTrip {
			t.Errorf("the first command took %s, want more than %s and at most %s", took, farTrip, soonInterval+farTrip)
		}
		for range 10 {
			if took := lead.timeOfWrite(); took > farTrip {
				t.Fatalf("a later command took %s, and a round trip takes %s", took, farTrip)
			}
		}
	})
}

// TestFasterBackupTakesOver: the leader notices that a backup has become the faster one, although the other still answers.
func TestFasterBackupTakesOver(t *testing.T) {
	withNearAndFar(t, "memory", func(t *testing.T, lead, near, far *node) {
		lead.Write("a")
		lead.Faults.Delay(far.ID, 0, 0)
		lead.Faults.Delay(near.ID, farTrip-nearTrip, 0)
		for began := time.Now(); time.Since(began) < 2*soonInterval; {
			lead.Write("a")
		}
		for range 10 {
			if took := lead.timeOfWrite(); took > nearTrip {
				t.Fatalf("a command took %s, and the shorter round trip takes %s", took, nearTrip)
			}
		}
	})
}
