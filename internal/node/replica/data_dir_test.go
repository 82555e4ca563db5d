package replica

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// dirReporter is a machine that reports the directory that it gets.
type dirReporter struct {
	fsm.Machine
	dirs chan<- string
}

func (m dirReporter) Open(ctx context.Context) (fsm.Opened, error) {
	m.dirs <- fsm.Dir(ctx)
	return m.Machine.Open(ctx)
}

// A machine opens its directory with package os, so it must not get a path of another file system.
func TestReplicaInMemoryLeavesTheRealDiskAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, dirs := memfs.New(), make(chan string, 1)
		var engineFS storage.FS
		r := newRig(t, func(r *rig) {
			r.cfg.FS, r.cfg.Dir = disk, filepath.Join(r.cfg.Dir, "replica")
			r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
				m, err := r.shared.factory(ctx)
				return dirReporter{m, dirs}, err
			}
			start := r.cfg.Engine.New
			r.cfg.Engine.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
				engineFS = c.FS
				return start(ctx, c)
			}
		})
		r.mustAdd(1, service.Session{})
		if dir := <-dirs; dir != "" {
			t.Errorf("the machine got the directory %q", dir)
		}
		if _, err := disk.Stat(EngineDir(r.cfg.Dir)); err != nil || engineFS != disk {
			t.Errorf("the engine's directory is not on the replica's file system: %v", err)
		}
		if _, err := os.Stat(r.cfg.Dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the replica has a real directory: %v", err)
		}
	})
}

// A durable machine relies on its directory, and the replica drops the log that the machine has stored.
func TestMachineDirectorySurvivesAPowerCut(t *testing.T) {
	disk := memfs.New()
	dirs := instance.NewDirs(disk, ".")
	dir, err := dirs.Find(statefile.ActiveMachine{})
	if err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(16) {
		if _, err := disk.Crash(rand.New(rand.NewPCG(seed, 0))).Stat(dir); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}
