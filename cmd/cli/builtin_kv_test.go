//go:build unix

package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestBuiltinKVComparesItsStates_extended(t *testing.T) {
	t.Parallel()
	if o, _ := kv.New().Open(t.Context()); o.Capabilities.CanonicalSnapshots {
		t.Error("a program that embeds the machine inherits a promise for its own snapshots")
	}
	cl := agentsOf(t, onVSR("disk"))
	addr := cl.Nodes[0].ClientAddr()
	must(t, "kv", "put", "stays", "1", "--addr", addr)
	must(t, "kv", "put", "expires", "2", "--ttl", "1ms", "--addr", addr)
	eventually.True(t, "a follower is rebuilt", func() bool {
		return slices.ContainsFunc(cl.Nodes, func(n *dev.Node) bool {
			_, code := diarchy(t, "group", "rebuild", "orders", n.Name, "--addr", addr)
			return code == 0
		})
	})
	eventually.True(t, "a replica that has loaded the state agrees with those that have computed it", func() bool {
		out, code := diarchy(t, "group", "check", "orders", "--addr", addr)
		return code == 0 && strings.Count(out, "agrees") == 3
	})
}
