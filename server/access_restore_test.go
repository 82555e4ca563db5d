package server_test

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/backup"
)

func (c *tenants) saveCluster() []byte {
	c.t.Helper()
	var file bytes.Buffer
	_, err := backup.Save(c.ctx, c.Running()[0].Node, &file, backup.SaveOptions{})
	c.must(err)
	return file.Bytes()
}

func (c *tenants) restoreCluster(file []byte, o backup.RestoreOptions) error {
	o.TempDir = c.t.TempDir()
	out, err := backup.Restore(c.ctx, c.Running()[0].Node, bytes.NewReader(file), o)
	if err == nil && backup.CheckOutcomes(out) != nil {
		return &client.Error{Message: out[len(out)-1].Why}
	}
	return err
}

// refuses checks that an error names a flag, and that the group "kv" is still missing.
func (c *tenants) refuses(what, flag string, err error) {
	c.t.Helper()
	if err == nil || !strings.Contains(err.Error(), flag) {
		c.t.Errorf("%s: %v, want advice on %s", what, err, flag)
	}
	if _, err := c.admin.Group("kv").Status(c.ctx); client.CodeOf(err) != pb.CodeNoSuchGroup {
		c.t.Fatalf("%s has created the group: %v", what, err)
	}
}

func TestRuleOfADestroyedGroupNeedsAFlagOnEveryRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flag = "--inherit-access"
		c := newTenants(t, "ann")
		file := c.saveCluster()
		c.must(c.admin.DestroyGroup(c.ctx, "kv", "kv"))
		_, err := c.admin.CreateGroup(c.ctx, &pb.GroupSpec{Name: "source", Machine: "builtin:kv", Replicas: 1})
		c.must(err)

		_, err = c.admin.CreateGroup(c.ctx, &pb.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 1})
		c.refuses("CreateGroup", flag, err)
		_, err = c.admin.CreateGroupFrom(c.ctx, "source", &pb.GroupSpec{Name: "kv"})
		c.refuses("CreateGroupFrom", flag, err)
		_, err = c.Running()[0].Node.Ensure(c.ctx, service.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 1})
		c.refuses("Ensure", flag, err)
		for _, only := range [][]string{nil, {"kv"}} {
			c.refuses("a restore", flag, c.restoreCluster(file, backup.RestoreOptions{Only: only}))
			c.must(c.restoreCluster(file, backup.RestoreOptions{Only: only, InheritAccess: true}))
			c.must(c.admin.DestroyGroup(c.ctx, "kv", "kv"))
		}

		// The rule is as dangerous in a cluster that has got it from a backup.
		next := newTenants(t)
		next.must(next.admin.DestroyGroup(c.ctx, "kv", "kv"))
		c.must(c.admin.DestroyGroup(c.ctx, "source", "source"))
		c.grant("bob", "", "read", "source", "")
		next.must(next.restoreCluster(c.saveCluster(), backup.RestoreOptions{Access: new(true)}))
		_, err = next.admin.CreateGroup(c.ctx, &pb.GroupSpec{Name: "source", Machine: "builtin:kv", Replicas: 1})
		next.refuses("CreateGroup in a restored cluster", flag, err)

		_, err = c.admin.CreateGroup(c.ctx, &pb.GroupSpec{Name: "kv", Machine: "builtin:kv", Replicas: 1, InheritAccess: true})
		c.must(err)
	})
}

func TestRulesOfABackupNeedADecision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		production, c := newTenants(t, "ann"), newTenants(t)
		file := production.saveCluster()
		var system bytes.Buffer
		_, err := production.admin.Group("system").SaveSnapshot(c.ctx, &system)
		c.must(err)
		c.must(c.admin.DestroyGroup(c.ctx, "kv", "kv"))
		expectRules := func(want int) {
			t.Helper()
			if list, _ := c.Running()[0].Node.AccessRules(); len(list) != want {
				t.Fatalf("the cluster has the rules %+v, want %d", list, want)
			}
		}

		c.refuses("a restore", "--access", c.restoreCluster(file, backup.RestoreOptions{}))
		_, err = c.admin.Group("system").Restore(c.ctx, bytes.NewReader(system.Bytes()), client.RestoreOptions{})
		c.refuses("a restore of the system group", "--no-access", err)
		open := door{tenants: c, addr: c.addrs[2]}
		stream, err := open.rpc().RestoreSnapshot(c.ctx)
		c.must(err)
		_ = stream.Send(&pb.RestoreSnapshotRequest{Group: "system", Chunk: system.Bytes(), Complete: true, Access: new(true)}) // the next call has the error
		_, err = stream.CloseAndReceive()
		c.refuses("a node without a token", "client.token_file", err)
		c.refuses("that node, over HTTP", "client.token_file", &client.Error{Message: open.text("PUT", "/v1/groups/system/snapshot?access", system.String())})

		_, err = c.admin.Group("system").Restore(c.ctx, bytes.NewReader(system.Bytes()), client.RestoreOptions{Access: new(false)})
		c.must(err)
		c.must(c.restoreCluster(file, backup.RestoreOptions{Access: new(false)}))
		expectRules(0)

		c.grant("own", "", "read", "other", "")
		if err := c.restoreCluster(file, backup.RestoreOptions{Access: new(true)}); err == nil || !strings.Contains(err.Error(), "this cluster has access rules") {
			t.Errorf("into a cluster with rules: %v", err)
		}
		c.must(c.admin.RemoveAccess(c.ctx, "own"))
		for range 2 {
			_, err = c.admin.Group("system").Restore(c.ctx, bytes.NewReader(system.Bytes()), client.RestoreOptions{Access: new(true)})
			c.must(err)
			expectRules(1)
		}
	})
}
