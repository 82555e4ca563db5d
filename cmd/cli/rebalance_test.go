//go:build unix

package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// TestZonesFromTheCommandLine_extended takes the steps of docs/operating/zones.md on four nodes in three zones.
func TestZonesFromTheCommandLine_extended(t *testing.T) {
	t.Parallel()
	blocks := func(node int) string { return steady + fmt.Sprintf("zone = \"%c\"\n", "aabc"[node]) }
	cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: tempHere(t), Nodes: 4, BlocksOf: blocks, OwnTimeouts: true, AnyPorts: true})
	if err := cl.Start(eventually.Context(t)); err != nil {
		t.Fatal(err)
	}
	shows := func(line string, patterns ...string) {
		t.Helper()
		eventually.True(t, fmt.Sprintf("'diarchy %s' shows %q", line, patterns), func() bool {
			out, _ := diarchy(t, append(strings.Fields(line), "--addr", cl.Nodes[0].ClientAddr(), "--timeout", "60s")...)
			for _, p := range patterns {
				if !regexp.MustCompile(p).MatchString(out) {
					return false
				}
			}
			return true
		})
	}
	shows("rebalance --auto off", "automatic moves are off")
	shows("group create orders --node n1 --node n2 --node n3", "orders")
	shows("status", "All is well", "the group is pinned",
		`(?m)^a +2 of 2 +no: needed by orders`, `(?m)^b +1 of 1 +yes`, "1 voter, but not zone a")
	shows("group status orders", `the group is pinned \(tied\) to its nodes\n`)
	shows("rebalance --dry-run", `left out: orders \(it is tied`)
	shows("group untie orders", "is not tied")
	shows("status", `warning +\[needs-zone\] orders: the loss of zone a stops`, `\$ diarchy rebalance`)
	shows("rebalance --dry-run", `orders +n[12] +n4 +0 B +to survive`, "nothing was changed", "--auto on")
	shows("rebalance", "made, which copied|nothing to move")
	shows("status", "All is well", `(?m)^orders .* 1 voter, or 1 zone`)
	shows("rebalance -o json", `"moves": \[\]`)
	for _, wrong := range []string{"rebalance --auto yes", "rebalance --auto on --dry-run"} {
		if out, code := diarchy(t, strings.Fields(wrong)...); code != exitUsage {
			t.Errorf("diarchy %s: exit code %d\n%s", wrong, code, out)
		}
	}
}
