package framework_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func checkDestroyAndCreateAnew(t *testing.T, r *rig) {
	nodes := r.form(3)
	first := r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "old")
	if err := nodes[1].DestroyGroup(r.ctx(5*time.Second), "notes", "note"); !errors.Is(err, engine.ErrInvalid) {
		t.Fatalf("destroyed with a wrong name: %v", err)
	}
	// One node is down during the change.
	r.stop("n3")
	if err := nodes[1].DestroyGroup(r.ctx(5*time.Second), "notes", "notes"); err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[1].Propose(r.ctx(5*time.Second), "notes", service.Command{Data: []byte("x")}); !errors.Is(err, engine.ErrNoSuchGroup) {
		t.Fatalf("propose to a destroyed group: %v", err)
	}
	second, err := nodes[0].CreateGroup(r.ctx(5*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id, nodes[1].id, nodes[2].id}})
	if err != nil || second.ID == first.ID {
		t.Fatalf("%s, %s: %v", first.ID, second.ID, err)
	}
	r.propose(nodes[0], "notes", "new")
	nodes[2] = r.start("n3")
	for _, n := range nodes {
		r.eventually(n.name+" has the new group and no data of the old one", func() bool {
			_, gone := os.Stat(filepath.Join(n.dir, "groups", first.ID.String()))
			a, err := n.Query(r.ctx(time.Second), "notes", service.ReadQuery{Consistency: service.Stale})
			return os.IsNotExist(gone) && err == nil && string(a.Value) == "new"
		})
	}
}

func TestEnsureWaitsForNodesAndNamesDifferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(1)
		spec := service.GroupSpec{Name: "notes", Machine: "builtin:notes", Replicas: 3}
		short, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
		defer cancel()
		if _, err := nodes[0].Ensure(short, spec); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "3 replicas and the cluster has 1") {
			t.Fatalf("with one node: %v", err)
		}
		type answer struct {
			info service.GroupInfo
			err  error
		}
		got := make(chan answer, 3)
		ensure := func(n *rigNode) {
			info, err := n.Ensure(r.ctx(20*time.Second), spec)
			got <- answer{info, err}
		}
		go ensure(nodes[0])
		for _, name := range []string{"n2", "n3"} {
			n := r.start(name)
			if err := n.Join(r.ctx(time.Second), nodes[0].Cluster()); err != nil {
				t.Fatal(err)
			}
			go ensure(n)
			nodes = append(nodes, n)
		}
		ids := map[engine.UUID]bool{}
		for range 3 {
			a := <-got
			if a.err != nil {
				t.Fatal(a.err)
			}
			ids[a.info.ID] = true
		}
		if len(ids) != 1 {
			t.Fatalf("%d groups of one name", len(ids))
		}
		other := spec
		other.Options = map[string]string{"log_store": "boltdb"}
		if _, err := nodes[1].Ensure(r.ctx(5*time.Second), other); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), `not set in the catalogue and "boltdb" in the configuration`) {
			t.Fatalf("a configuration that differs: %v", err)
		}
	})
}

func TestInvalidSpecIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(1)
		for want, spec := range map[string]service.GroupSpec{
			`engine "vsr" is not known here: expected one of raft`: {Name: "g", Engine: "vsr"},
			`there is no machine "plugin:x"`:                       {Name: "g", Machine: "plugin:x"},
			"unknown option bad":                                   {Name: "g", Options: map[string]string{"bad": "1"}},
			`durability = "memory" is not offered`:                 {Name: "g", Durability: "memory"},
			"5 replicas and the cluster has 1 live nodes":          {Name: "g", Replicas: 5},
			"the catalogue's own":                                  {Name: service.SystemGroup, Replicas: 1},
			"expected letters, digits":                             {Name: "a/b", Replicas: 1},
			`no such node: "n7"`:                                   {Name: "g", Nodes: []engine.NodeID{"n7"}},
		} {
			if spec.Machine == "" {
				spec.Machine = "builtin:notes"
			}
			_, err := nodes[0].CreateGroup(r.ctx(5*time.Second), spec)
			if err == nil || !strings.Contains(err.Error(), want) || engine.HappenedOf(err) != engine.No {
				t.Errorf("%+v: %v", spec, err)
			}
		}
		if _, err := nodes[0].Propose(r.ctx(5*time.Second), service.SystemGroup, service.Command{Data: []byte("{}")}); !errors.Is(err, engine.ErrDenied) {
			t.Errorf("a client's command to the system group: %v", err)
		}
	})
}

// A group has lost its quorum for ever. The state of a surviving replica is saved and
// restored into a new group.
func checkBackupHereNeedsNoQuorum(t *testing.T, r *rig) {
	nodes := r.form(5)
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "kept")
	leader, followers, others := hosts(t, r, nodes, "notes")
	if _, err := others[0].BackupHere(r.ctx(time.Second), "notes", io.Discard); !errors.Is(err, engine.ErrNoSuchGroup) {
		t.Errorf("a node without a replica: %v", err)
	}
	r.eventually("the survivor has the command", func() bool {
		s, err := followers[0].LocalStatus("notes")
		return err == nil && s.Number == 1
	})
	r.stop(leader.name)
	r.stop(followers[1].name)
	survivor := followers[0]
	if _, err := survivor.Backup(r.ctx(time.Second), "notes", io.Discard); err == nil {
		t.Fatal("the group still has a leader: the test proves nothing")
	}
	var archive bytes.Buffer
	rep, err := survivor.BackupHere(r.ctx(5*time.Second), "notes", &archive)
	if err != nil || rep.Number != 1 {
		t.Fatalf("%+v: %v", rep, err)
	}
	if err := survivor.DestroyGroup(r.ctx(15*time.Second), "notes", "notes"); err != nil {
		t.Fatal(err)
	}
	r.create(survivor, "notes", 3)
	r.eventually("the new group has a leader that restores the backup", func() bool {
		_, err := survivor.Restore(r.ctx(15*time.Second), "notes", bytes.NewReader(archive.Bytes()), service.RestoreOptions{})
		if err != nil && !errors.Is(err, engine.ErrNotLeader) {
			t.Fatal(err)
		}
		return err == nil
	})
	if got := r.read(survivor, "notes"); got != "kept" {
		t.Errorf("%q", got)
	}
}

func checkBackupAndRestoreThroughAnyNode(t *testing.T, r *rig) {
	nodes := r.form(4)
	r.create(nodes[0], "notes", 3)
	r.propose(nodes[0], "notes", "kept")
	_, _, others := hosts(t, r, nodes, "notes")
	var archive bytes.Buffer
	rep, err := others[0].Backup(r.ctx(10*time.Second), "notes", &archive)
	if err != nil || rep.Number != 1 {
		t.Fatalf("%+v: %v", rep, err)
	}
	before := r.propose(nodes[0], "notes", "dropped")
	restored, err := others[0].Restore(r.ctx(10*time.Second), "notes", bytes.NewReader(archive.Bytes()), service.RestoreOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if restored.History == before.Token.History {
		t.Error("the group has the same history id as before the restore")
	}
	if after := r.propose(nodes[0], "notes", "new"); after.Token.Number <= before.Token.Number {
		t.Errorf("numbers went from %d to %d", before.Token.Number, after.Token.Number)
	}
	for _, n := range nodes {
		if got := r.read(n, "notes"); got != "kept new" {
			t.Errorf("through %s: %q", n.name, got)
		}
	}
	cut := archive.Bytes()[:archive.Len()/2]
	if _, err := others[0].Restore(r.ctx(10*time.Second), "notes", bytes.NewReader(cut), service.RestoreOptions{}); !errors.Is(err, engine.ErrInvalid) {
		t.Errorf("half a backup: %v", err)
	}
	if got := r.read(nodes[0], "notes"); got != "kept new" {
		t.Errorf("after half a backup: %q", got)
	}
}

func TestSessionTailAndWaitWithoutLocalReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(4)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "one")
		_, _, others := hosts(t, r, nodes, "notes")
		n := others[0]
		id := service.SessionID{1, 2, 3}
		if err := n.OpenSession(r.ctx(5*time.Second), "notes", id, service.SessionOptions{}); err != nil {
			t.Fatal(err)
		}
		c := service.Command{Data: []byte("two"), Session: service.Session{ID: id, Seq: 1}}
		for try := range 2 {
			got, err := n.Propose(r.ctx(5*time.Second), "notes", c)
			if err != nil || string(got.Value) != "2" || got.Duplicate != (try == 1) {
				t.Fatalf("try %d: %+v, %v", try, got, err)
			}
		}
		if err := n.CloseSession(r.ctx(5*time.Second), "notes", id, 0); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Propose(r.ctx(5*time.Second), "notes", c); !errors.Is(err, engine.ErrSessionExpired) {
			t.Fatalf("a closed session: %v", err)
		}
		enough := errors.New("enough")
		var seen []string
		err := n.TailFrom(r.ctx(10*time.Second), "notes", service.Token{Number: 1}, func(e service.TailEntry) error {
			if seen = append(seen, fmt.Sprintf("%d:%s", e.Number, e.Data)); len(seen) == 2 {
				return enough
			}
			return nil
		})
		if !errors.Is(err, enough) || strings.Join(seen, " ") != "1:one 2:two" {
			t.Fatalf("%q, %v", seen, err)
		}
		if now, err := n.WaitAfter(r.ctx(5*time.Second), "notes", service.Token{Number: 1}); err != nil || now.Number < 2 {
			t.Fatalf("%d, %v", now.Number, err)
		}
		if now, err := n.WaitAfter(r.ctx(200*time.Millisecond), "notes", service.Token{Number: 99}); err != nil || now.Number != 2 {
			t.Fatalf("a wait for a command that never comes: %d, %v", now.Number, err)
		}
	})
}

// slowToLead returns a driver that opens the group "notes" slowly: the replica becomes
// leader, but New returns only after the test has closed the given channel.
func slowToLead(d engine.Driver, opened <-chan struct{}) engine.Driver {
	open := d.New
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		e, err := open(ctx, c)
		if err != nil || c.Group.Name != "notes" {
			return e, err
		}
		for {
			changed := e.Changed()
			switch e.Status().Leader {
			case "":
				<-changed
			case c.Self:
				<-opened
				return e, nil
			default:
				return e, nil
			}
		}
	}
	return d
}

func TestBackupIsNotReadBeforeTheLeaderHasStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opened := make(chan struct{})
		r := newRig(t, slowToLead(newSharedWorld().driver(), opened))
		open := sync.OnceFunc(func() { close(opened) })
		t.Cleanup(open) // runs before the rig's cleanup, which waits for the nodes
		nodes := r.form(4)
		r.create(nodes[0], "old", 3)
		r.propose(nodes[0], "old", "kept")
		var archive bytes.Buffer
		if _, err := nodes[0].Backup(r.ctx(10*time.Second), "old", &archive); err != nil {
			t.Fatal(err)
		}
		r.create(nodes[0], "notes", 3)
		var all sync.WaitGroup
		for _, n := range nodes {
			all.Go(func() {
				unread := bytes.NewReader(archive.Bytes())
				_, err := n.Restore(r.ctx(10*time.Second), "notes", unread, service.RestoreOptions{})
				if !errors.Is(err, engine.ErrNotLeader) || engine.HappenedOf(err) != engine.No || unread.Len() != archive.Len() {
					t.Errorf("through %s, %d of %d bytes unread: %v", n.name, unread.Len(), archive.Len(), err)
				}
			})
		}
		all.Wait()
		open()
		eventually.NoError(t, "the backup is restored", func() error {
			_, err := nodes[0].Restore(r.ctx(10*time.Second), "notes", bytes.NewReader(archive.Bytes()), service.RestoreOptions{})
			if err != nil && !errors.Is(err, engine.ErrNotLeader) {
				t.Fatal(err)
			}
			return err
		})
		if got := r.read(nodes[0], "notes"); got != "kept" {
			t.Errorf("%q", got)
		}
	})
}
