package raftengine

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/files/durable"
	"github.com/diarchy/diarchy/raftengine/internal/oldstore"
	"github.com/diarchy/diarchy/storage"
)

// openLog opens or creates a replica's log, as an engine does.
func openLog(kind string, c *engine.Config) (backend, error) {
	from := logSource{kind: kind, fresh: true, conf: c, fs: storage.OS, log: slog.New(slog.DiscardHandler), counters: oldstore.NewWALCounters()}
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
				if must(exists(filepath.Join(dir, snapshotDir))) && !synced[filepath.Join(dir, storePlaces[kind])] {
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
				snapshot := filepath.Join(snapshotDir, must(n.E.snaps.List())[0].ID)
				want := []string{storePlaces[kind], snapshotDir, snapshot + unfinished + "/state.bin", snapshot + "/" + sumFile}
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
