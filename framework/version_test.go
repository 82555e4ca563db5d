package framework_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// The restore goes through every node, so it is also forwarded to the leader.
func TestRestoreOfNewerVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.tune = (&offers{}).tune
		nodes := r.form(3)
		ctx := r.ctx(time.Minute)
		for _, name := range []string{"old", "new"} {
			if _, err := nodes[0].CreateGroup(ctx, service.GroupSpec{Name: name, Machine: "plugin:notes", Replicas: 3}); err != nil {
				t.Fatal(err)
			}
			for _, n := range nodes {
				r.eventually("the machine of "+name+" runs on "+n.name, func() bool {
					s, err := n.LocalStatus(name)
					return err == nil && s.Machine.State == "running" && s.Leader != ""
				})
			}
		}
		r.propose(nodes[0], "new", "saved")
		r.propose(nodes[0], "old", "kept")
		var archive bytes.Buffer
		if _, err := nodes[0].Upgrade(ctx, "new", "plugin:notes@2", service.UpgradeOptions{}); err != nil {
			t.Fatal(err)
		}
		if _, err := nodes[0].Backup(ctx, "new", &archive); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			if _, err := n.Restore(ctx, "old", bytes.NewReader(archive.Bytes()), service.RestoreOptions{FromGroup: "new"}); !errors.Is(err, engine.ErrUnsupported) || r.read(n, "old") != "kept" {
				t.Fatalf("through %s: %v", n.name, err)
			}
		}
		for _, n := range nodes {
			rep, err := n.Restore(ctx, "old", bytes.NewReader(archive.Bytes()), service.RestoreOptions{FromGroup: "new", AnyVersion: true})
			if err != nil || r.read(n, "old") != "saved" {
				t.Fatalf("any version through %s: %+v, %v", n.name, rep, err)
			}
		}
	})
}

// versionedNotes reports the version in its plugin's name. Version 2 crashes on the command "deadly".
type versionedNotes struct {
	crashingNotes
	version string
}

func (m *versionedNotes) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "notes", Version: m.version}, nil
}

func (m *versionedNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if m.version == "2" {
		return m.crashingNotes.Apply(ctx, b, results)
	}
	return m.notes.Apply(ctx, b, results)
}

func offerVersionedNotes(c *framework.NodeConfig) {
	c.Machines = func(_, machine string) (fsm.Factory, error) {
		_, version, _ := strings.Cut(machine, "@")
		return func(context.Context) (fsm.Machine, error) { return &versionedNotes{version: version}, nil }, nil
	}
}

// withVersion2 starts three nodes, whose group "orders" runs version 2. "all" waits until each replica has a version and a state.
func withVersion2(t *testing.T) (r *rig, nodes []*rigNode, all func(version, state string)) {
	r = newRig(t, newSharedWorld().driver())
	r.tune = offerVersionedNotes
	nodes = r.form(3)
	_, err := nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "orders", Machine: "plugin:notes@2", Replicas: 3})
	r.must(err)
	r.propose(nodes[0], "orders", "before")
	all = func(version, state string) {
		t.Helper()
		r.eventually("version "+version+" is "+state+" everywhere", func() bool {
			return !slices.ContainsFunc(nodes, func(n *rigNode) bool {
				s, err := n.LocalStatus("orders")
				return err != nil || s.Machine.Version != version || s.Machine.State != state
			})
		})
	}
	all("2", "running")
	return r, nodes, all
}

func isRefusedDowngrade(err error) bool {
	return errors.Is(err, engine.ErrInvalid) && engine.HappenedOf(err) == engine.No && strings.Contains(err.Error(), `version "1" is older than version "2"`)
}

func TestDowngradeIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, nodes, all := withVersion2(t)
		for _, n := range nodes {
			for _, o := range []service.UpgradeOptions{{}, {DryRun: true}} {
				if _, err := n.Upgrade(r.ctx(time.Minute), "orders", "plugin:notes@1", o); !isRefusedDowngrade(err) {
					t.Fatalf("through %s with %+v: %v", n.name, o, err)
				}
			}
		}
		all("2", "running")
		for _, n := range nodes {
			for _, version := range []string{"1", "2"} {
				_, err := n.Upgrade(r.ctx(time.Minute), "orders", "plugin:notes@"+version, service.UpgradeOptions{AllowDowngrade: true})
				r.must(err)
				all(version, "running")
			}
		}
	})
}

func TestDowngradeOfAHaltedGroupIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, nodes, all := withVersion2(t)
		_, _ = nodes[0].Propose(r.ctx(15*time.Second), "orders", service.Command{Data: []byte("deadly")})
		all("2", "halted")
		back := service.Resolution{At: 2, Upgrade: "plugin:notes@1"}
		for _, n := range nodes {
			if err := n.Resolve(r.ctx(time.Minute), "orders", back); !isRefusedDowngrade(err) {
				t.Fatalf("through %s: %v", n.name, err)
			}
		}
		back.AllowDowngrade = true
		r.must(nodes[0].Resolve(r.ctx(time.Minute), "orders", back))
		all("1", "running")
		if _, err := nodes[0].Upgrade(r.ctx(time.Minute), "orders", "plugin:notes@2", service.UpgradeOptions{}); !isRefusedReturn(err) {
			t.Errorf("forward again: %v", err)
		}
	})
}

func isRefusedReturn(err error) bool {
	return errors.Is(err, engine.ErrInvalid) && strings.Contains(err.Error(), "has written the group's state before")
}

// The versions have no order, so only the group's memory can refuse one.
func TestGroupRemembersItsWriters(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { rememberWriters(t, newRig(t, driver)) })
		})
	}
}

func rememberWriters(t *testing.T, r *rig) {
	r.tune = offerVersionedNotes
	nodes := r.form(3)
	n, ctx := nodes[0], r.ctx(time.Hour)
	_, err := n.CreateGroup(ctx, service.GroupSpec{Name: "orders", Machine: "plugin:notes@red", Replicas: 3})
	r.must(err)
	upgrade := func(version string) {
		t.Helper()
		_, err := n.Upgrade(ctx, "orders", "plugin:notes@"+version, service.UpgradeOptions{})
		r.must(err)
	}
	expectRefused := func(when string, want ...string) {
		t.Helper()
		var got []string
		for _, version := range []string{"red", "green", "blue"} {
			if _, err := n.Upgrade(ctx, "orders", "plugin:notes@"+version, service.UpgradeOptions{DryRun: true}); isRefusedReturn(err) {
				got = append(got, version)
			} else {
				r.must(err)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("%s, %q are refused, and not %q", when, got, want)
		}
	}
	r.read(n, "orders")
	upgrade("blue")
	upgrade("red")
	r.propose(n, "orders", "first")
	expectRefused("after upgrades without data")
	upgrade("green")
	var archive bytes.Buffer
	_, err = n.Backup(ctx, "orders", &archive)
	r.must(err)
	upgrade("blue")
	expectRefused("after two upgrades", "red", "green")
	_, err = n.Revert(ctx, "orders", service.RevertOptions{From: "plugin:notes@blue"})
	r.must(err)
	expectRefused("after a revert", "red")

	_, err = n.CreateGroup(ctx, service.GroupSpec{Name: "copy", Machine: "plugin:notes@green", Replicas: 3})
	r.must(err)
	r.read(n, "copy")
	_, err = n.Restore(ctx, "copy", &archive, service.RestoreOptions{})
	r.must(err)
	if _, err := n.Upgrade(ctx, "copy", "plugin:notes@red", service.UpgradeOptions{}); !isRefusedReturn(err) {
		t.Errorf("after a restore into another group: %v", err)
	}
}

// leisurelyNotes takes time for each batch.
type leisurelyNotes struct{ versionedNotes }

func (m *leisurelyNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	time.Sleep(100 * time.Millisecond)
	return m.versionedNotes.Apply(ctx, b, results)
}

// After a skip, every replica replays the commands that have waited behind the skipped one.
func TestUpgradeRightAfterASkip(t *testing.T) {
	t.Run("the leader replays", func(t *testing.T) { upgradeAfterSkip(t, false) })
	t.Run("only the followers replay", func(t *testing.T) { upgradeAfterSkip(t, true) })
}

func upgradeAfterSkip(t *testing.T, awaitsLeader bool) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		r.tune = func(c *framework.NodeConfig) {
			c.Machines = func(_, machine string) (fsm.Factory, error) {
				_, version, _ := strings.Cut(machine, "@")
				return func(context.Context) (fsm.Machine, error) {
					return &leisurelyNotes{versionedNotes{version: version}}, nil
				}, nil
			}
		}
		nodes := r.form(3)
		n, ctx := nodes[0], r.ctx(time.Minute)
		_, err := n.CreateGroup(ctx, service.GroupSpec{Name: "orders", Machine: "plugin:notes@2", Replicas: 3})
		r.must(err)
		r.propose(n, "orders", "before")
		for _, command := range []string{"deadly", "one", "two"} {
			go func() { _, _ = n.Propose(ctx, "orders", service.Command{Data: []byte(command)}) }() // the halt fails them
			time.Sleep(20 * time.Millisecond)                                                       // keeps their order
		}
		r.eventually("all replicas halt", func() bool {
			return !slices.ContainsFunc(nodes, func(n *rigNode) bool {
				s, _ := n.LocalStatus("orders")
				return s.Machine.State != "halted"
			})
		})
		r.must(n.Resolve(ctx, "orders", service.Resolution{At: 2, Skip: true}))
		if awaitsLeader { // followers hear of the decision later
			r.read(n, "orders")
		}
		if rep, err := n.Upgrade(ctx, "orders", "plugin:notes@3", service.UpgradeOptions{}); err != nil || len(rep.Untried) > 0 {
			t.Errorf("not tried on %v: %v", rep.Untried, err)
		}
	})
}
