package framework_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/internal/files/durable"
)

// durableNames records which file names would survive a power cut: those that a directory
// had when it was last synced.
type durableNames struct {
	mu    sync.Mutex
	names map[string]bool
}

func watchNames(t *testing.T) *durableNames {
	d := &durableNames{names: map[string]bool{}}
	t.Cleanup(durable.Watch(func(dir string) {
		entries, _ := os.ReadDir(dir)
		d.mu.Lock()
		defer d.mu.Unlock()
		for _, e := range entries {
			d.names[filepath.Join(dir, e.Name())] = true
		}
	}))
	return d
}

// check returns an error if a power cut would lose any directory on the way from root to
// path.
func (d *durableNames) check(root, path string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for p := path; p != root; p = filepath.Dir(p) {
		if !d.names[p] {
			return fmt.Errorf("a power cut would lose %s", strings.TrimPrefix(p, root))
		}
	}
	return nil
}

// All directories above an engine's files must be durable before the engine stores
// anything. All directories above a machine's files must be durable before a command is
// answered.
func TestNewGroupSurvivesPowerCut(t *testing.T) {
	names := watchNames(t)
	driver := newSharedWorld().driver()
	start := driver.New
	r := newRig(t, driver)
	r.driver.New = func(ctx context.Context, c EngineConfig) (Engine, error) {
		if err := names.check(r.dir, c.Dir); err != nil {
			t.Errorf("group %s: %v", c.Group.Name, err)
		}
		return start(ctx, c)
	}
	n := r.form(1)[0]
	info := r.create(n, "notes", 1)
	r.propose(n, "notes", "x")
	group := filepath.Join(n.dir, "groups", info.ID.String())
	files, err := filepath.Glob(filepath.Join(group, "replica", "machine-*"))
	if err != nil || len(files) != 1 {
		t.Fatalf("machine directories: %v, %v", files, err)
	}
	for _, path := range append(files, filepath.Join(group, "group.json"), filepath.Join(n.dir, "node.json"), filepath.Join(n.dir, "catalogue.json")) {
		if err := names.check(r.dir, path); err != nil {
			t.Error(err)
		}
	}
}
