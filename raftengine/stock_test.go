package raftengine

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/raftengine/internal/repair"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/hashicorp/raft"
)

// TestStockHasOnlyMends_extended looks for each addition that is no mend. It must find it in a group with the
// default options, and must not find it with option stock. All times are virtual.
func TestStockHasOnlyMends_extended(t *testing.T) {
	for name, acts := range map[string]func(*cluster) bool{
		"shared heartbeats": sharesHeartbeats, "silence while idle": isSilentWhileIdle, "steered timers": steersTimers,
		"write behind": sendsBeforeItsSync, "journal": hasJournal, "cache": hasOurCache, "larger batches": hasLargerBatches,
		"steered pipeline": steersPipeline, "quick return": catchesUpAtOnce, "entries kept for a follower": keepsEntriesForFollower,
		"repair": repairsItsLog,
	} {
		for _, stock := range []bool{false, true} {
			t.Run(name+"/stock="+strconv.FormatBool(stock), func(t *testing.T) {
				bubble(t, 3, func(t *testing.T, c *cluster) {
					if got := acts(c.option(stockOption, strconv.FormatBool(stock))); got == stock {
						t.Errorf("the addition acts: %v", got)
					}
				})
			})
		}
	}
}

// idleWrites counts the writes of a group that has been idle for a while, during ten seconds.
func idleWrites(c *cluster) (shared, own int64) {
	var counts [2]atomic.Int64
	c.tap(func(conn net.Conn, shared bool, b []byte) (int, error) {
		if shared {
			counts[0].Add(1)
		} else {
			counts[1].Add(1)
		}
		return conn.Write(b)
	})
	c.Start()
	l := c.Leader()
	l.Write("a")
	c.expectStable(l, 2*pauseAfter)
	shared, own = counts[0].Load(), counts[1].Load()
	c.expectStable(l, 10*time.Second)
	return counts[0].Load() - shared, counts[1].Load() - own
}

func sharesHeartbeats(c *cluster) bool {
	shared, _ := idleWrites(c)
	return shared > 0
}

// By itself, raft sends each of two followers at least 5 heartbeats and 10 other requests a second.
func isSilentWhileIdle(c *cluster) bool {
	_, own := idleWrites(c)
	return own < 10*2*(5+10)
}

func steersTimers(c *cluster) bool {
	c.Start()
	c.Leader().Write("a")
	time.Sleep(2 * pauseAfter)
	return slices.ContainsFunc(c.Nodes, func(n *node) bool { return n.E.raft.Load().ReloadableConfig().HeartbeatTimeout != defaultHeartbeat })
}

func sendsBeforeItsSync(c *cluster) bool {
	c.Start()
	l := c.Leader()
	before := l.Write("before")
	release := l.disk.hang()
	defer release()
	l.Send("x")
	time.Sleep(defaultStallAfter / 2)
	return slices.ContainsFunc(c.Nodes, func(n *node) bool { return n.E.Status().Last > before })
}

func hasJournal(c *cluster) bool {
	c.Start()
	dir := c.Leader().Config.Dir
	_, err := os.Stat(filepath.Join(dir, journallog.Dir))
	return err == nil
}

func hasOurCache(c *cluster) bool {
	c.Start()
	l := c.Leader()
	return l.E.store.cache.get(uint64(l.Write("a")), new(raft.Log))
}

func hasLargerBatches(c *cluster) bool {
	c.Start()
	got, stock := c.Leader().E.raftConfig(), raft.DefaultConfig()
	return got.MaxAppendEntries != stock.MaxAppendEntries || got.LeaderLeaseTimeout != stock.LeaderLeaseTimeout || got.CommitTimeout != stock.CommitTimeout
}

func steersPipeline(c *cluster) bool {
	c.Start()
	p := newTestPipeline(c.T)
	p.t.stock = c.Leader().E.trans.stock
	p.t.logEnd.appending(2 * farBehind)
	_, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 3, Entries: []*raft.Log{{}}}, &raft.AppendEntriesResponse{})
	return errors.Is(err, errFarBehind)
}

func catchesUpAtOnce(c *cluster) bool {
	c.Start()
	l := c.Leader()
	f := c.Others(l)[0]
	// raft's pause ends every 10 s, so it cannot be short after all three outages.
	for _, outage := range outages {
		f.Stop()
		at := l.Write("missed")
		time.Sleep(outage)
		f.Start()
		returned := time.Now()
		if f.Host.UntilThrough(at); time.Since(returned) > 2*defaultHeartbeat {
			return false
		}
	}
	return true
}

func keepsEntriesForFollower(c *cluster) bool {
	c.option(trailingLogsOption, "0").Start()
	l := c.Leader()
	needed := l.Write("a")
	l.E.trans.peers.sending("a follower", uint64(needed))
	for range snapstore.Kept {
		l.Write("b")
		l.Snapshot("state")
	}
	return l.E.Status().First <= needed
}

// repairsItsLog also fails the test if a replica that does not repair its log starts with it.
func repairsItsLog(c *cluster) bool {
	c.Start()
	last := c.Leader().Write("entry-a", "entry-b", "entry-c")
	damaged := c.Nodes[0]
	damaged.Host.UntilThrough(last)
	waitForLogEnd()
	damaged.Stop()
	flip(c.T, damaged, "entry-b")
	if err := damaged.TryStart(); err != nil {
		if !errors.Is(err, repair.ErrStock) {
			c.T.Error(err)
		}
		return false
	}
	damaged.Host.UntilThrough(c.Leader().Write("after"))
	if got := damaged.Host.Data(); !slices.Contains(got, "entry-b") {
		c.T.Errorf("the replica received %v", got)
	}
	return true
}

// Earlier releases refuse a group that has the key, whatever its value.
func TestStockNeedsItsFeatureLevel(t *testing.T) {
	for l, refused := range map[int]bool{0: false, 1: true, level.RaftStock - 1: true, level.RaftStock: false} {
		for _, value := range []string{"true", "false"} {
			err := checkConfig(engine.Config{Options: map[string]string{stockOption: value}, Level: l})
			if (err != nil) != refused || refused && !strings.Contains(err.Error(), "upgrade") {
				t.Errorf("%s at level %d: %v", value, l, err)
			}
		}
	}
}
