//go:build unix

package pluginsuite

import (
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

var (
	lateTimers = flag.Int("late-timers", 100_000, "how many timers BenchmarkLateTimers sets for one moment")
	lateNodes  = flag.Int("late-nodes", 3, "how many nodes it starts")
)

// BenchmarkLateTimers lets one client write while many late timers are due at one moment. Each inserts a row. It fails
// unless all fire once. Run it with -benchtime 1x.
func BenchmarkLateTimers(b *testing.B) {
	for _, l := range []sqlLanguage{sqlInGo, sqlInPython, sqlInTypeScript} {
		b.Run(l.name, func(b *testing.B) {
			if l.name == "typescript" {
				findNodeForSQL(b)
			}
			g := startRenewals(b, l.probe(b))
			propose := func(actions ...any) string {
				r, err := g.Propose(eventually.Context(b), []byte(toJSON(actions)))
				check(b, err)
				return string(r.Value)
			}
			// longestWrite writes until a time, and then for as long as the condition holds.
			longestWrite := func(until time.Time, goesOn string) (longest time.Duration) {
				for more := true; more || time.Now().Before(until); {
					began := time.Now()
					more = propose("insert into t (id) values (null)", "select "+goesOn) == "1"
					longest = max(longest, time.Since(began))
				}
				return longest
			}

			const atOnce = 1000
			due := time.Now().Add(5*time.Second + time.Duration(*lateTimers)*200*time.Microsecond)
			renew := all{"insert into renewed values (null)"}
			for from := 0; from < *lateTimers; from += atOnce {
				propose(do{"timers": min(atOnce, *lateTimers-from), "from": from, "at": due.UnixMilli(), "then": renew})
			}
			if time.Until(due) < 2*time.Second {
				b.Fatal("the computer was too slow to set the timers in time")
			}
			before := longestWrite(due.Add(-time.Second), "0")
			during := longestWrite(due, "exists (select 1 from diarchy_timers)")
			took := time.Since(due)
			if fired := propose("select count(*) from renewed"); fired != fmt.Sprint(*lateTimers) {
				b.Fatalf("%d timers have fired %s times", *lateTimers, fired)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(took.Seconds(), "s-until-all-fired")
			b.ReportMetric(during.Seconds(), "s-longest-write")
			b.ReportMetric(before.Seconds(), "s-longest-write-before")
		})
	}
}

func startRenewals(b *testing.B, probe string) *client.Group {
	binary := filepath.Join(b.TempDir(), "diarchy")
	check(b, program.Diarchy(binary))
	sum, err := filehash.SHA256(probe)
	check(b, err)
	name, value, _ := strings.Cut(probeEnv(all{"create table renewed (id integer primary key)"})[0], "=")
	blocks := fmt.Sprintf("plugin \"probe\" {\n path = %q\n sha256 = %q\n env = { %s = %q }\n}\n", probe, sum, name, value)
	blocks += fmt.Sprintf("group \"renewals\" {\n engine = \"vsr\"\n machine = \"plugin:probe\"\n replicas = %d\n}\n", *lateNodes)
	nodes, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: shortDir(b), Nodes: *lateNodes, Blocks: blocks, AnyPorts: true})
	check(b, err)
	b.Cleanup(nodes.Kill)
	check(b, nodes.Start(eventually.Context(b)))
	c, err := client.New(client.Config{Addresses: nodes.ClientAddrs()})
	check(b, err)
	b.Cleanup(func() { c.Close() })
	return c.Group("renewals")
}
