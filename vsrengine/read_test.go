package vsrengine

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

type readFunc = func(done func(engine.Position, error))

// timeReads starts n reads at random times, and returns how long they took, in ascending order.
func timeReads(t *testing.T, read readFunc, n, perSecond int) []time.Duration {
	rng, took := rand.New(rand.NewPCG(3, 4)), make([]time.Duration, n)
	var wg sync.WaitGroup
	wg.Add(n)
	for i := range n {
		time.Sleep(time.Duration(rng.ExpFloat64() * float64(time.Second) / float64(perSecond)))
		began := time.Now()
		read(func(_ engine.Position, err error) {
			if err != nil {
				t.Errorf("read %d: %v", i, err)
			}
			took[i] = time.Since(began)
			wg.Done()
		})
	}
	wg.Wait()
	slices.Sort(took)
	return took
}

// TestReadsTakeOneRoundTrip: in virtual time, at the primary and at a backup, beside writes, and from the
// first read after a rest on. Under load, reads share rounds.
func TestReadsTakeOneRoundTrip(t *testing.T) {
	for _, rtt := range []time.Duration{2 * time.Millisecond, 20 * time.Millisecond, 80 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			c := newClusterOn(t, testnet.InMemory(memnet.Quality{Delay: rtt / 2}), 3)
			defer c.Close()
			c.Start()
			c.Leader().Write("connect")
			lead := c.Leader()
			for _, n := range []*node{lead, c.Others(lead)[0]} {
				for _, perSecond := range []int{100, 20000} {
					time.Sleep(3 * time.Second)
					rounds := func() (k uint64) {
						_ = n.E.runInLoop(func() error { k = n.E.reads.token; return nil })
						return k
					}
					before, count, asked := rounds(), max(100, perSecond/5), 0
					took := timeReads(t, func(done func(engine.Position, error)) {
						if asked++; asked%(count/10) == 0 {
							lead.Send("write")
						}
						n.E.ReadIndexAtFollower(done)
					}, count, perSecond)
					median, longest, used := took[count/2], took[count-1], int(rounds()-before)
					t.Logf("round trip %s, primary %t, %d reads/s: median %s, longest %s, %d rounds", rtt, n == lead, perSecond, median, longest, used)
					if longest > rtt*11/10+time.Millisecond || perSecond > 1000 && used > count/8 {
						t.Error("the reads take too long, or too many rounds")
					}
				}
			}
		})
	}
}

// Below its level, a backup among five voters reads without CheckView, which earlier releases cannot decode.
func TestBackupAsksVotersFromTheLevel(t *testing.T) {
	bubble(t, 5, func(t *testing.T, c *cluster) {
		var now, checks atomic.Int64
		for _, n := range c.Nodes {
			n.Config.ClusterLevel = func() int { return int(now.Load()) }
			n.Config.Trace = func(e engine.TraceEvent) {
				if e.Name == "CheckView" {
					checks.Add(1)
				}
			}
		}
		c.Start()
		lead := c.Leader()
		backup := c.Others(lead)[0]
		backup.Host.UntilThrough(lead.Write("a"))
		for _, l := range []int64{level.QuorumReads - 1, level.QuorumReads} {
			now.Store(l)
			result := make(chan error, 1)
			backup.E.ReadIndexAtFollower(func(_ engine.Position, err error) { result <- err })
			if err := <-result; err != nil || checks.Load() > 0 != (l == level.QuorumReads) {
				t.Errorf("level %d: %d events of CheckView, error %v", l, checks.Load(), err)
			}
		}
	})
}

// TestBackupReadsWaitForTheLevel: earlier releases cannot decode a backup's question.
func TestBackupReadsWaitForTheLevel(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var now atomic.Int64
		now.Store(level.BackupReads - 1)
		for _, n := range c.Nodes {
			n.Config.ClusterLevel = func() int { return int(now.Load()) }
		}
		c.Start()
		lead := c.Leader()
		backup := c.Others(lead)[0]
		lead.Write("a")
		c.Until("the backup follows", func() bool { return backup.E.Status().Commit > 0 })
		read := func(n *node) error {
			result := make(chan error, 1)
			n.E.ReadIndexAtFollower(func(_ engine.Position, err error) { result <- err })
			return <-result
		}
		if atPrimary, atBackup := read(lead), read(backup); atPrimary != nil || !errors.Is(atBackup, engine.ErrNotLeader) {
			t.Errorf("below the level: at the primary %v, at a backup %v", atPrimary, atBackup)
		}
		now.Store(level.BackupReads)
		if err := read(backup); err != nil {
			t.Errorf("at the level: %v", err)
		}
	})
}

// With three voters the backup sends GetReadOp, and with five CheckView.
func TestFencedPrimaryGivesBackupsNoPosition(t *testing.T) {
	for _, voters := range []int{3, 5} {
		bubble(t, voters, func(t *testing.T, c *cluster) {
			var fenced atomic.Pointer[node]
			for _, n := range c.Nodes {
				n.Config.IsFenced = func() bool { return fenced.Load() == n }
			}
			c.Start()
			lead := c.Leader()
			backup := c.Others(lead)[0]
			backup.Host.UntilThrough(lead.Write("a"))
			for _, n := range []*node{nil, lead} {
				fenced.Store(n)
				result := make(chan error, 1)
				backup.E.ReadIndexAtFollower(func(_ engine.Position, err error) { result <- err })
				if err := <-result; (n == nil) != (err == nil) {
					t.Errorf("%d voters, fenced: %t: %v", voters, n != nil, err)
				}
			}
		})
	}
}
