package identity

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

const self = engine.NodeID("00000000-0000-4000-8000-000000000001")

func open(t *testing.T, disk *memfs.FS) *Identity {
	t.Helper()
	dir := datadir.At(disk, "data", nil)
	id := New(Config{ID: self, Name: "n1", Dir: dir, Changed: notify.New(), Log: slog.New(slog.DiscardHandler)})
	if err := errors.Join(storage.MkdirAll(disk, "data", 0o700), id.Open()); err != nil {
		t.Fatal(err)
	}
	return id
}

func TestNodeStaysInItsFirstCluster(t *testing.T) {
	disk, first := memfs.New(), engine.UUID{1}
	if err := open(t, disk).Adopt(t.Context(), first, []engine.NodeID{self}, 2); err != nil {
		t.Fatal(err)
	}
	id := open(t, disk)
	if err := id.Adopt(t.Context(), engine.UUID{2}, nil, 0); !errors.Is(err, engine.ErrConflict) {
		t.Errorf("another cluster: %v", err)
	}
	if err := id.Adopt(t.Context(), first, nil, 0); err != nil {
		t.Errorf("the same cluster: %v", err)
	}
	if _, isFounder := id.SystemRecord(); id.Cluster() != first || id.Level() != 2 || !isFounder {
		t.Errorf("cluster %s, level %d, founder %t", id.Cluster(), id.Level(), isFounder)
	}
}

func TestStoredLevelNeverFalls(t *testing.T) {
	disk := memfs.New()
	id := open(t, disk)
	if err := errors.Join(id.PrepareLevel(3), id.PrepareLevel(2)); err != nil {
		t.Fatal(err)
	}
	if err := id.PrepareLevel(level.Max + 1); !errors.Is(err, engine.ErrUnsupported) {
		t.Errorf("a level of a later release: %v", err)
	}
	if got := open(t, disk).Level(); got != 3 {
		t.Errorf("level %d after a restart", got)
	}
}

func TestClosedNodeJoinsNoCluster(t *testing.T) {
	id := open(t, memfs.New())
	id.Close()
	if err := id.Adopt(t.Context(), engine.UUID{1}, nil, 0); !errors.Is(err, engine.ErrStopped) || id.Cluster() != (engine.UUID{}) {
		t.Errorf("got %v, and cluster %s", err, id.Cluster())
	}
}
