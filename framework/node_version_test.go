package framework_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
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
		if _, err := nodes[0].UpgradeWith(ctx, "new", "plugin:notes@2", service.UpgradeOptions{}); err != nil {
			t.Fatal(err)
		}
		if _, err := nodes[0].Backup(ctx, "new", &archive); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			if _, err := n.Restore(ctx, "old", bytes.NewReader(archive.Bytes()), service.RestoreOptions{}); !errors.Is(err, engine.ErrUnsupported) || r.read(n, "old") != "kept" {
				t.Fatalf("through %s: %v", n.name, err)
			}
		}
		for _, n := range nodes {
			rep, err := n.Restore(ctx, "old", bytes.NewReader(archive.Bytes()), service.RestoreOptions{AnyVersion: true})
			if err != nil || r.read(n, "old") != "saved" {
				t.Fatalf("any version through %s: %+v, %v", n.name, rep, err)
			}
		}
	})
}
