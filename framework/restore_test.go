package framework_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// TestRestoreOfTheSystemGroup_extended restores an old backup of the catalogue, first into its own
// cluster and then into a new one.
func TestRestoreOfTheSystemGroup_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				backup := checkRestoreKeepsTheCluster(t, newRig(t, driver))
				checkRestoreIntoNewCluster(t, newRig(t, driver), backup)
			})
		})
	}
}

func grant(name string) service.Grant {
	hash := sha256.Sum256([]byte(name))
	return service.Grant{Name: name, Token: hash[:], Rules: []service.AccessRule{{Right: service.MayRead, Groups: "notes"}}}
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) restoreSystem(n *rigNode, backup []byte) *service.CatalogueReport {
	r.t.Helper()
	rep, err := n.Restore(r.ctx(30*time.Second), service.SystemGroup, bytes.NewReader(backup), service.RestoreOptions{Access: new(true)})
	r.must(err)
	return rep.Catalogue
}

// loadNotes checks that a group which the restore of the system group has created takes commands only after its own restore.
func (r *rig) loadNotes(n *rigNode, group string) {
	r.t.Helper()
	if _, err := n.Propose(r.ctx(15*time.Second), group, service.Command{Data: []byte("early")}); !errors.Is(err, engine.ErrBusy) {
		r.t.Errorf("a command before the data of group %q: %v", group, err)
	}
	r.create(n, "source", 1)
	r.propose(n, "source", "saved")
	var backup bytes.Buffer
	_, err := n.Backup(r.ctx(15*time.Second), "source", &backup)
	r.must(err)
	r.must(n.DestroyGroup(r.ctx(15*time.Second), "source", "source"))
	_, err = n.Restore(r.ctx(15*time.Second), group, &backup, service.RestoreOptions{FromGroup: "source"})
	r.must(err)
	r.propose(n, group, "again")
}

func checkRestoreKeepsTheCluster(t *testing.T, r *rig) []byte {
	nodes := r.form(3)
	r.atLevel(level.Max, nodes...)
	r.create(nodes[0], "notes", 3)
	r.create(nodes[0], "dropped", 1)
	r.must(nodes[0].PlaceLeader(r.ctx(15*time.Second), "dropped", service.LeaderPlace{Node: "n3"}))
	r.must(nodes[0].SetAccess(r.ctx(15*time.Second), grant("removed")))
	var backup bytes.Buffer
	_, err := nodes[0].Backup(r.ctx(15*time.Second), service.SystemGroup, &backup)
	r.must(err)

	r.must(nodes[0].RemoveAccess(r.ctx(15*time.Second), "removed"))
	r.must(nodes[0].DestroyGroup(r.ctx(15*time.Second), "dropped", "dropped"))
	later := r.start("n4")
	r.must(later.Join(r.ctx(15*time.Second), nodes[0].Cluster()))
	r.registered(later)
	r.create(nodes[0], "later", 3)
	r.propose(nodes[0], "later", "kept")

	ctx, stop := context.WithCancel(t.Context())
	writes := make(chan error, 1)
	go func() { // writes until the restore has ended
		for ctx.Err() == nil {
			if _, err := nodes[1].Propose(t.Context(), "later", service.Command{Data: []byte("w")}); errors.Is(err, engine.ErrNoSuchGroup) {
				writes <- err
				return
			}
		}
		writes <- nil
	}()
	done := r.restoreSystem(later, backup.Bytes())
	stop()
	r.must(<-writes)
	if !slices.Equal(done.Created, []string{"dropped"}) || !slices.Equal(done.Existed, []string{"notes"}) || len(done.Access) > 0 {
		t.Errorf("restored %+v", done)
	}
	if got := r.read(nodes[2], "later"); !strings.HasPrefix(got, "kept") {
		t.Errorf("the group created after the backup has %q", got)
	}
	r.loadNotes(nodes[0], "dropped")
	for _, n := range append(nodes, later) {
		r.eventually(n.name+" knows all groups and nodes", func() bool {
			groups, err := n.Groups(r.ctx(15 * time.Second))
			list, _ := n.AccessRules()
			return err == nil && len(groups) == 4 && len(list) == 0
		})
	}
	r.registered(later)
	if again := r.restoreSystem(nodes[0], backup.Bytes()); len(again.Created) > 0 || len(again.Existed) != 2 {
		t.Errorf("the second restore: %+v", again)
	}
	return backup.Bytes()
}

func checkRestoreIntoNewCluster(t *testing.T, r *rig, backup []byte) {
	other := newRig(t, r.driver)
	small := other.form(1)[0]
	other.atLevel(level.Max, small)
	_, err := small.Restore(r.ctx(15*time.Second), service.SystemGroup, bytes.NewReader(backup), service.RestoreOptions{Access: new(true)})
	if !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "3 replicas and the cluster has 1 live nodes") {
		t.Errorf("restored into a cluster that is too small: %v", err)
	}
	nodes := r.form(3)
	r.atLevel(level.Max, nodes...)
	done := r.restoreSystem(nodes[0], backup)
	if !slices.Equal(done.Created, []string{"dropped", "notes"}) || !slices.Equal(done.Access, []string{"removed"}) {
		t.Errorf("restored %+v", done)
	}
	r.loadNotes(nodes[1], "notes")
	g, err := nodes[0].GroupStatus(r.ctx(15*time.Second), "dropped")
	if err != nil || g.LeaderNode != nodes[2].id {
		t.Errorf("the leader of group \"dropped\" should be on %s: %+v, %v", nodes[2].id, g.GroupInfo, err)
	}
	var notes bytes.Buffer
	_, err = nodes[0].Backup(r.ctx(15*time.Second), "notes", &notes)
	r.must(err)
	for _, n := range nodes { // the leader and its followers
		if _, err := n.Restore(r.ctx(15*time.Second), "notes", bytes.NewReader(notes.Bytes()), service.RestoreOptions{OnlyEmpty: true}); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("%s restores only a group without data, and group \"notes\" has some: %v", n.name, err)
		}
	}
	for what, b := range map[string][]byte{"another machine": notes.Bytes(), "damaged": backup[:len(backup)/2]} {
		if _, err := nodes[0].Restore(r.ctx(15*time.Second), service.SystemGroup, bytes.NewReader(b), service.RestoreOptions{}); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "nothing was changed") {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// checkCatalogueLearnsOfLostGroup: the system group is recovered from a node that has not
// heard of the newest group.
func checkCatalogueLearnsOfLostGroup(t *testing.T, r *rig) {
	r.tune = func(c *NodeConfig) {
		c.SystemReplicas, c.Heartbeat, c.Election = 3, 250*time.Millisecond, 250*time.Millisecond
	}
	nodes := r.form(4)
	r.atLevel(level.Max, nodes...)
	system, err := nodes[0].GroupStatus(r.ctx(15*time.Second), service.SystemGroup)
	r.must(err)
	var members []*rigNode
	var host *rigNode // has no replica of the system group
	for _, n := range nodes {
		if slices.Contains(system.Placed, n.id) {
			members = append(members, n)
		} else {
			host = n
		}
	}
	r.stop(members[0].name)
	_, err = host.CreateGroup(r.ctx(15*time.Second), service.GroupSpec{Name: "late", Machine: "builtin:notes", Nodes: []engine.NodeID{host.id}, Replicas: 1})
	r.must(err)
	r.propose(host, "late", "kept")
	r.stop(members[1].name)
	r.stop(members[2].name)
	r.must(RecoverGroup(t.Context(), RecoverConfig{DataDir: members[0].dir, Group: service.SystemGroup, Peers: []engine.NodeID{members[0].id},
		Engines: map[string]engine.Driver{"raft": r.driver}, AcceptLoss: true}))
	again := r.start(members[0].name)
	r.eventually("the catalogue has the group again", func() bool {
		groups, err := again.Groups(r.ctx(time.Second))
		return err == nil && slices.ContainsFunc(groups, func(g service.GroupInfo) bool { return g.Name == "late" })
	})
	if r.propose(again, "late", "more"); r.read(again, "late") != "kept more" {
		t.Errorf("the group has %q", r.read(again, "late"))
	}
}

// Each restore reports the history that it has begun, even if another one follows at once.
func TestRestoresAtOnceReportTheirOwnHistories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		n := r.form(1)[0]
		r.create(n, "notes", 1)
		r.propose(n, "notes", "x")
		var archive bytes.Buffer
		if _, err := n.Backup(r.ctx(beforeGivenUp), "notes", &archive); err != nil {
			t.Fatal(err)
		}
		var histories sync.Map
		var restoring sync.WaitGroup
		for range 32 {
			restoring.Go(func() {
				report, err := n.Restore(t.Context(), "notes", bytes.NewReader(archive.Bytes()), service.RestoreOptions{})
				if _, twice := histories.LoadOrStore(report.History, true); err != nil || twice {
					t.Errorf("history %s, reported twice: %t; %v", report.History, twice, err)
				}
			})
		}
		restoring.Wait()
	})
}
