package framework_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

func onOneCopyClusters(t *testing.T, test func(*testing.T, *oneCopyCluster)) {
	for _, engineName := range []string{"raft", "vsr"} {
		t.Run(engineName, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newOneCopyCluster(t, engineName)) })
		})
	}
}

func (c *oneCopyCluster) freeBytes(i int) int64 {
	free, _, _ := c.disks[i].Free("/")
	return int64(free)
}

func (c *oneCopyCluster) awaitDiscard() {
	c.t.Helper()
	c.await("the status says that the reload was discarded", func() bool {
		return slices.ContainsFunc(c.problems("machine-down"), func(p service.Problem) bool {
			return strings.Contains(p.Text, "was discarded") && strings.Contains(p.Text, "add disk space")
		})
	})
}

func TestReloadThatWouldFillTheDiskIsDiscarded_extended(t *testing.T) {
	onOneCopyClusters(t, func(t *testing.T, c *oneCopyCluster) {
		c.rig.Stop(c.members[2])
		c.must(c.disks[2].RemoveAll(c.find(2, "emitted")))
		c.notes[2].WALBytes.Store(70 << 20)
		c.notes[2].Restores.Store(0)
		c.start(2)
		c.awaitDiscard()
		time.Sleep(10 * time.Minute)
		if attempts := c.notes[2].Restores.Load(); attempts < 2 || attempts > 6 {
			t.Errorf("%d attempts in ten minutes", attempts)
		}
		if free := c.freeBytes(2); free < oneCopyBytes {
			t.Errorf("%d MiB are free", free>>20)
		}
		c.awaitDiscard()
		c.disks[2].Space(4 * oneCopyBytes)
		c.expectWhole("replay")
	})
}

// The files are from before the start. If another build has written them, they may be the last good copy.
func TestFilesWithALongWALGoOnlyIfReproducible_extended(t *testing.T) {
	for version, areKept := range map[string]bool{"": false, "2": true} {
		onOneCopyClusters(t, func(t *testing.T, c *oneCopyCluster) {
			record := c.disks[2].Bytes(c.find(2, "record.json"))
			c.add(6)
			c.rig.Stop(c.members[2])
			c.disks[2].Put(c.find(2, "record.json"), record)
			c.versions[2] = version
			c.notes[2].WALBytes.Store(oneCopyBytes)
			c.start(2)
			if !areKept {
				c.awaitDiscard()
				return
			}
			c.await("the WAL has filled the disk", func() bool { return c.freeBytes(2) < 1<<20 })
			time.Sleep(time.Minute)
			if now := c.disks[2].Bytes(c.find(2, "record.json")); string(now) != string(record) {
				t.Errorf("the state machine's record is %s", now)
			}
		})
	}
}

func (c *oneCopyCluster) restartAsSQL() {
	c.isSQL = true
	for i, m := range c.members {
		c.rig.Stop(m)
		c.start(i)
	}
	c.expectWhole("replay")
}

func TestStatusCountsTheWALOfAReload_extended(t *testing.T) {
	onOneCopyClusters(t, func(t *testing.T, c *oneCopyCluster) {
		c.restartAsSQL()
		c.disks[2].Space(60 << 20)
		time.Sleep(2 * time.Minute)
		if found := c.problems("no-room-to-reload"); len(found) != 1 || !strings.Contains(found[0].Text, "WAL") {
			t.Errorf("the problems are %v", found)
		}
	})
}

func TestDryRunOfAPurgeChecksTheDisks_extended(t *testing.T) {
	onOneCopyClusters(t, func(t *testing.T, c *oneCopyCluster) {
		c.restartAsSQL()
		expect := func(obstacles int, text string) {
			t.Helper()
			r, err := c.members[0].Node.Purge(t.Context(), "g", true)
			if err != nil || len(r.Obstacles) != obstacles || !strings.Contains(strings.Join(r.Obstacles, "\n"), text) {
				t.Errorf("want %d times %q, got %q, %v", obstacles, text, r.Obstacles, err)
			}
		}
		expect(3, "has too little disk for the new files")
		for _, disk := range c.disks {
			disk.Space(oneCopyBytes + 24<<20)
		}
		expect(1, "no member can load the state in a trial")
		c.disks[1].Space(2 * oneCopyBytes)
		expect(0, "")
	})
}
