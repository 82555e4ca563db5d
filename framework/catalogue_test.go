package framework

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// formAlone forms a cluster that has only the node n.
func formAlone(t *testing.T, n *Node) {
	t.Helper()
	ids := []engine.NodeID{loneID}
	if err := n.Form(t.Context(), catalogue.ClusterID(ids), ids); err != nil {
		t.Fatal(err)
	}
	if err := n.AwaitRegistered(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestNodeWithoutCatalogueDoesNotBlameTheLevel(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := loneNode(t, dir, map[string]*failingEngine{"raft": newFailingEngine()})
		defer closeNode(t, n)
		_, drain := n.DrainNode(t.Context(), service.DrainRequest{Node: "n2"})
		for _, err := range []error{drain, n.RemoveAccess(t.Context(), "ann")} {
			if !errors.Is(err, engine.ErrNoQuorum) {
				t.Errorf("got %v, expected an error that passes", err)
			}
		}
	})
}

// If the caller that started a fetch of the catalogue has a short deadline, the caller
// returns at that deadline. The fetch continues for the other callers.
func TestCatalogueFetchOutlivesImpatientCaller(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		system := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"raft": system})
		defer closeNode(t, n)
		formAlone(t, n)
		time.Sleep(time.Minute) // until the node itself has stopped fetching
		before, gate := system.reads(), system.holdReads()
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		began := time.Now()
		n.catalogue.Refresh(short)
		if waited := time.Since(began); waited != time.Millisecond {
			t.Errorf("the first caller waited for %v", waited)
		}
		done := make(chan struct{})
		go func() { n.catalogue.Refresh(t.Context()); close(done) }()
		synctest.Wait()
		select {
		case <-done:
			t.Error("the second caller did not wait for the fetch")
		default:
		}
		close(gate)
		<-done
		if fetches := system.reads() - before; fetches != 1 {
			t.Errorf("%d fetches for two callers", fetches)
		}
	})
}

// A group may have been created just before a request for it. So the node says that there is no such
// group only after a fetch of the catalogue that began after the request.
func TestUnknownGroupNeedsNewCatalogue(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		system := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"raft": system})
		defer closeNode(t, n)
		formAlone(t, n)
		time.Sleep(time.Minute) // until the node itself has stopped fetching
		ask := func() {
			if _, err := n.catalogue.Resolve(t.Context(), "absent"); engine.AsError(err).Code != engine.CodeNoSuchGroup {
				t.Errorf("an unknown group: %v", err)
			}
		}
		ask()
		before := system.reads()
		ask()
		if fetches := system.reads() - before; fetches != 1 {
			t.Errorf("%d fetches for a request just after another one", fetches)
		}
		time.Sleep(time.Minute)
		before, gate := system.reads(), system.holdReads()
		var asked sync.WaitGroup
		for range 3 { // the first one starts a fetch, which is too old for the others
			asked.Go(ask)
			synctest.Wait()
			time.Sleep(time.Millisecond)
		}
		close(gate)
		asked.Wait()
		if fetches := system.reads() - before; fetches != 2 {
			t.Errorf("%d fetches for three requests", fetches)
		}
	})
}

// TestGroupWhoseTombstoneWasDropped: a node returns with a group that was destroyed so long ago
// that its tombstone is gone. The group must not come back, neither on the node nor in the
// catalogue. A newer group, which the catalogue has lost, must come back.
func TestGroupWhoseTombstoneWasDropped(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		engines := map[string]*failingEngine{"raft": newFailingEngine(), "old": newFailingEngine(), "lost": newFailingEngine()}
		n := loneNode(t, dir, engines)
		defer closeNode(t, n)
		formAlone(t, n)
		s := *n.views.Get().State
		s.Number, s.Forgotten = s.Number+1, 5
		n.views.Offer(n.replicas.SystemIncarnation(), &s)
		for i, name := range []string{"old", "lost"} {
			spec := service.GroupSpec{Name: name, Engine: name, Machine: "builtin:sum", Replicas: 1}
			startReplica(n, datadir.Record{
				Group:    service.GroupInfo{GroupSpec: spec.WithDefaults(), ID: engine.UUID{byte(8 + i)}, Placed: []engine.NodeID{loneID}, Level: s.Level},
				Founders: []engine.NodeID{loneID}, Created: uint64(5 + i),
			})
		}
		time.Sleep(time.Minute)
		if n.replicas.Get(engine.UUID{8}) != nil {
			t.Error("the destroyed group runs")
		}
		if r, err := n.dir.ReadGroup(engine.UUID{8}); err != nil || !r.Removed {
			t.Errorf("the data of the destroyed group should be kept: %+v, %v", r, err)
		}
		n.catalogue.Renew(t.Context())
		if v := n.views.Get(); v.ByName["old"] != nil || v.ByName["lost"] == nil {
			t.Errorf("the catalogue has %+v", v.State.Groups)
		}
	})
}

func TestNodeThatCannotStoreItsLevelCloses(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := loneNode(t, dir, map[string]*failingEngine{"raft": newFailingEngine()})
		defer closeNode(t, n)
		obstacle := filepath.Join(dir, "node.json.copy")
		if err := errors.Join(os.Remove(obstacle), os.MkdirAll(filepath.Join(obstacle, "full"), 0o700)); err != nil {
			t.Fatal(err)
		}
		n.views.Offer(0, &catalogue.State{Number: 1, Level: level.Max})
		if synctest.Wait(); n.identity.Level() == level.Max {
			t.Error("the level was stored")
		}
	})
}
