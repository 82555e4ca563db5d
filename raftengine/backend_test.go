package raftengine

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/files/durable"
	"github.com/diarchy/diarchy/raftengine/internal/oldstore"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// openLog opens or creates a replica's log, as an engine does.
func openLog(kind string, c *engine.Config) (backend, error) {
	from := logSource{kind: kind, fresh: true, conf: c, dir: directoryOf(c), log: slog.New(slog.DiscardHandler), counters: oldstore.NewWALCounters()}
	return from.open()
}

// The name of every file and directory must be durable before the replica relies on it.
func TestNamesAreSynced(t *testing.T) {
	for _, kind := range []string{storeJournal, storeWAL, storeBolt} {
		t.Run(kind, func(t *testing.T) {
			var mu sync.Mutex
			synced := map[string]bool{}
			defer durable.Watch(func(dir string) {
				mu.Lock()
				defer mu.Unlock()
				if must(directory{storage.OS, dir}.has(snapstore.Dir)) && !synced[filepath.Join(dir, storePlaces[kind])] {
					t.Error("a power cut could leave the directory of snapshots without the log, which counts as a lost log")
				}
				names, _ := os.ReadDir(dir)
				for _, n := range names {
					synced[filepath.Join(dir, n.Name())] = true
				}
			})()
			bubble(t, 1, func(t *testing.T, c *cluster) {
				c.option(logStoreOption, kind).Start()
				n := c.Leader()
				n.Write("a")
				n.Snapshot("state")
				snapshot := filepath.Join(snapstore.Dir, n.E.snaps.Intact()[0].ID)
				want := []string{storePlaces[kind], snapstore.Dir, snapshot + snapstore.Unfinished + "/state.bin", snapshot + snapstore.Unfinished + "/" + snapstore.SumFile}
				if kind == storeWAL {
					want = append(want, oldstore.WALDir+"/00000000000000000001-0000000000000000.wal")
				}
				if kind != storeJournal {
					want = append(want, "log-end")
				}
				mu.Lock()
				defer mu.Unlock()
				for _, name := range want {
					if !synced[filepath.Join(n.Config.Dir, name)] {
						t.Errorf("the name %s was not synced", name)
					}
				}
			})
		})
	}
}

// With a file system in its configuration, a replica runs and is recovered without the real one.
func TestOtherFileSystem(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n, disk := c.Nodes[0], memfs.New()
		if err := disk.MkdirAll(n.Config.Dir); err != nil {
			t.Fatal(err)
		}
		n.Config.FS = disk
		for _, options := range []map[string]string{{logStoreOption: storeWAL}, {logStoreOption: storeBolt}, {stockOption: "true"}} {
			n.Config.Options = options
			if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), "only on the real file system") {
				t.Errorf("with %v: %v", options, err)
			}
		}
		n.Config.Options = nil
		c.Start()
		at := c.Leader().Write("a")
		n.Snapshot("state")
		n.Stop()
		if rep := recoverAll(t, n)[0]; rep.Snapshot < at {
			t.Errorf("the report is %+v", rep)
		}
		if real := must(os.ReadDir(n.Config.Dir)); len(real) > 0 || disk.Bytes(filepath.Join(n.Config.Dir, commitNoteFile)) == nil {
			t.Errorf("the real directory has %v, and the other %v", real, must(disk.List(n.Config.Dir)))
		}
	})
}
