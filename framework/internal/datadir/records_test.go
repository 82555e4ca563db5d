package datadir

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// withReplica returns a directory that has a node and one replica that has run.
func withReplica(t *testing.T) (*Dir, Record) {
	t.Helper()
	d, r := At(memfs.New(), "data", nil), Record{Started: true}
	r.Group.ID, r.Group.Name = engine.UUID{1}, "notes"
	_, err := d.NodeID(func() engine.UUID { return engine.UUID{9} })
	if err := errors.Join(err, d.WriteGroup(r), storage.MkdirAll(d.fs, EngineDir(d.GroupPath(r.Group.ID), 0), 0o700)); err != nil {
		t.Fatal(err)
	}
	return d, r
}

func TestDamagedRecords(t *testing.T) {
	for name, c := range map[string]struct {
		file, copy any // nil leaves it whole
		readable   bool
	}{
		"the file":       {"junk", nil, true},
		"the copy":       {nil, "junk", true},
		"both":           {"junk", "junk", false},
		"a later format": {Record{Format: dirFormat + 1}, nil, false},
	} {
		d, r := withReplica(t)
		path := d.groupFilePath(r.Group.ID)
		for path, content := range map[string]any{path: c.file, path + copySuffix: c.copy} {
			if content != nil && storage.WriteJSON(d.fs, path, content) != nil {
				t.Fatal("cannot write", path)
			}
		}
		got, err := d.OpenRecords("a", view.NewLatest().Get(), false)
		if err != nil || len(got) != 1 || got[0].Unreadable == c.readable || c.readable && !d.copyIsEqual(path) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

func TestInterruptedRemovalLeavesNoPartOfAReplica(t *testing.T) {
	d, r := withReplica(t)
	d.fs.(*memfs.FS).Fail(memfs.Remove, "", errors.New("no power"))
	if d.RemoveGroup(r.Group.ID) == nil {
		t.Fatal("the removal was not interrupted")
	}
	if got, err := d.OpenRecords("a", view.NewLatest().Get(), false); err != nil || len(got) > 0 {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestReplicaThatHasLostItsDataDoesNotStart(t *testing.T) {
	d, r := withReplica(t)
	if _, _, err := d.PrepareReplica(r); err != nil {
		t.Fatal(err)
	}
	r.Group.Placed = []engine.NodeID{"a"}
	stored := view.New(0, &catalogue.State{Format: catalogue.Format, Number: 1, Groups: []catalogue.Group{{GroupInfo: r.Group}}})
	if err := errors.Join(d.StoreView(stored), d.Discard(r.Group.ID), d.RemoveDiscarded()); err != nil || len(d.groupDirNames()) > 0 {
		t.Fatalf("left: %q, %v", d.groupDirNames(), err)
	}
	views := view.NewLatest()
	hosted := d.LoadView(engine.UUID{}, views)
	got, err := d.OpenRecords("a", views.Get(), hosted)
	if err != nil || len(got) != 1 {
		t.Fatalf("got %+v, %v", got, err)
	}
	if _, _, err := d.PrepareReplica(got[0]); err == nil {
		t.Error("it starts empty")
	}
}
