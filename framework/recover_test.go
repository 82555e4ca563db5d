package framework_test

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func checkRecoverAfterTheQuorumIsLost(t *testing.T, r *rig) {
	nodes := r.form(3)
	info := r.create(nodes[0], "notes", 3)
	before := r.propose(nodes[0], "notes", "kept")
	r.eventually("the survivor has the command", func() bool {
		s, err := nodes[0].LocalStatus("notes")
		return err == nil && s.Number == before.Token.Number
	})
	for _, n := range nodes {
		r.stop(n.name)
	}
	// The recovered replica must not get the machine's own data, which may include commands
	// that the group loses.
	homes, err := filepath.Glob(filepath.Join(nodes[0].dir, "groups", info.ID.String(), "replica", "machine-0-*"))
	if err != nil || len(homes) != 1 {
		t.Fatalf("the machine's own data is in %q, %v", homes, err)
	}
	own := filepath.Join(homes[0], "data")
	if err := os.WriteFile(own, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	engines := map[string]engine.Driver{"raft": r.driver}
	for _, group := range []string{"notes", service.SystemGroup} {
		var out bytes.Buffer
		c := RecoverConfig{DataDir: nodes[0].dir, Group: group, Peers: []engine.NodeID{"n1"}, Engines: engines, Out: &out}
		if err := RecoverGroup(context.Background(), c); !errors.Is(err, engine.ErrDenied) {
			t.Fatalf("without accepting the loss: %v", err)
		}
		c.AcceptLoss = true
		if err := RecoverGroup(context.Background(), c); err != nil {
			t.Fatal(err)
		}
		kept, err := filepath.Glob(filepath.Join(nodes[0].dir, "groups", "*.before-recovery-*"))
		isNamed := func(dir string) bool { return strings.Contains(out.String(), dir) }
		if err != nil || !slices.ContainsFunc(kept, isNamed) || !strings.Contains(out.String(), "n3") {
			t.Fatalf("kept %v, %v, said:\n%s", kept, err, out.String())
		}
	}
	if _, err := os.Lstat(own); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the machine's own data remains after the recovery: %v", err)
	}
	nodes[0] = r.start("n1")
	after := r.propose(nodes[0], "notes", "after")
	if after.Token.History == before.Token.History {
		t.Error("the history is the same as before the recovery")
	}
	if got := r.read(nodes[0], "notes"); got != "kept after" {
		t.Errorf("%q", got)
	}
	r.eventually("the catalogue knows the recovery", func() bool {
		gs, err := nodes[0].Groups(r.ctx(time.Second))
		if err != nil || len(gs) != 2 {
			return false
		}
		return gs[0].Incarnation > 0 && gs[1].Incarnation > 0 && len(gs[0].Placed) == 1 && len(gs[1].Placed) == 1
	})
	// The recovery has excluded the replica on n2. This replica is no longer a member,
	// and can only rejoin without its data.
	nodes[1] = r.start("n2")
	r.eventually("the replica left behind stops", func() bool {
		_, err := nodes[1].LocalStatus("notes")
		return errors.Is(err, engine.ErrNoSuchGroup)
	})
	for _, op := range []engine.ChangeOp{engine.AddLearner, engine.Promote} {
		if err := nodes[0].ChangeMembership(r.ctx(20*time.Second), "notes", service.ChangeRequest{Op: op, Node: "n2"}); err != nil {
			t.Fatal(err)
		}
	}
	aside, _ := filepath.Glob(filepath.Join(nodes[1].dir, "groups", info.ID.String()+".incarnation-0"))
	if len(aside) != 1 {
		t.Error("its old data was not set aside")
	}
	r.eventually("the new replica has everything", func() bool {
		a, err := nodes[1].Query(r.ctx(time.Second), "notes", service.ReadQuery{Consistency: service.Stale})
		return err == nil && string(a.Value) == "kept after"
	})
}

func TestRecoverRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedWorld()
		r := newRig(t, w.driver())
		nodes := r.form(1)
		r.create(nodes[0], "notes", 1)
		r.propose(nodes[0], "notes", "x")
		c := RecoverConfig{DataDir: nodes[0].dir, Group: "notes", Peers: []engine.NodeID{nodes[0].id}, Engines: map[string]engine.Driver{"raft": w.driver()}}
		check := func(want string, c RecoverConfig) {
			t.Helper()
			if err := RecoverGroup(context.Background(), c); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("expected %q: %v", want, err)
			}
		}
		check("is in use by process", c) // the node runs
		r.stop("n1")
		with := func(change func(*RecoverConfig)) RecoverConfig {
			c := c
			change(&c)
			return c
		}
		check("there are: ", with(func(c *RecoverConfig) { c.Group = "nothing" }))
		check("must be one of the given peers", with(func(c *RecoverConfig) { c.Peers = []engine.NodeID{"00000000-0000-4000-8000-000000000000"} }))
		check("neither a node id nor", with(func(c *RecoverConfig) { c.Peers = []engine.NodeID{"n7"} }))
		check("not a node's data directory", with(func(c *RecoverConfig) { c.DataDir = t.TempDir() }))
		check("cannot recover", with(func(c *RecoverConfig) { c.Engines = nil }))
	})
}
