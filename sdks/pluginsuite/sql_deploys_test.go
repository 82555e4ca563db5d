//go:build unix

package pluginsuite

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

var deployCount = flag.Int("sql.deploys", 12, "how many versions on SQLite are deployed among kills, half of them on each engine")

func TestSQLDeploysAmongKillsInGo_long(t *testing.T)    { sqlInGo.deployAmongKills(t) }
func TestSQLDeploysAmongKills_long_python(t *testing.T) { sqlInPython.deployAmongKills(t) }

func TestSQLDeploysAmongKills_long_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlInTypeScript.deployAmongKills(t)
}

// bankVersions returns the migrations of so many versions, after those of the first. Every second one has a new step. None can run
// twice unnoticed, and each keeps the sum.
func bankVersions(count int) []all {
	versions := []all{append(slices.Clone(bankTables), "create table steps (n)")}
	for i := 1; i <= count; i++ {
		steps := slices.Clone(versions[i-1])
		switch i % 6 {
		case 1:
			steps = append(steps, fmt.Sprintf("alter table accounts add c%d default 'v%[1]d'; insert into steps values (%[1]d)", i))
		case 3:
			steps = append(steps, fmt.Sprintf("update accounts set c%d = balance; insert into steps values (%d)", i-2, i))
		case 5:
			steps = append(steps, fmt.Sprintf("create index i%d on accounts (c%d); insert into steps values (%[1]d)", i, i-4))
		}
		versions = append(versions, steps)
	}
	return versions
}

// deploysOfCluster keeps a node's configuration below its limit: each version has a block there, with all its migrations.
const deploysOfCluster = 50

func (l sqlLanguage) deployAmongKills(t *testing.T) {
	for done := 0; done < *deployCount && !t.Failed(); done += deploysOfCluster {
		t.Run(fmt.Sprint("from ", done), func(t *testing.T) { l.deployInOneCluster(t, min(deploysOfCluster, *deployCount-done)) })
	}
}

// deployInOneCluster upgrades a bank on each engine, version after version. In most upgrades it kills a plugin, a node or all nodes.
func (l sqlLanguage) deployInOneCluster(t *testing.T, count int) {
	engines := []string{"raft", "vsr"}
	each := (count + 1) / len(engines)
	nodes := startBanks(t, l.probe(t), engines, bankVersions(each)...)
	whileBanksWork(t, nodes, engines, func(banks []*bank) {
		kills, took := map[string]int{}, time.Second
		for version := 1; version <= each && !t.Failed(); version++ {
			for _, b := range banks {
				b.awaitHealth(t, nodes)
				b.checkSum(t)
				if b.deploy(t, nodes, version, &took, kills); t.Failed() {
					return
				}
			}
		}
		t.Logf("%d deploys; kills: %v", each*len(banks), kills)
		for _, b := range banks {
			if ran := b.ask(t, "select count(*) from steps"); ran != fmt.Sprint((each+1)/2) {
				t.Errorf("%s%s: %s steps have run in %d deploys", mark.Unsafe, b.name, ran, each)
			}
		}
	})
}

// deploy repeats an upgrade until it is done. "took" is how long the last one without a kill has taken. The files pass
// at its end, so kills are aimed there.
func (b *bank) deploy(t *testing.T, nodes *dev.Cluster, version int, took *time.Duration, kills map[string]int) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*eventually.Patience)
	defer cancel()
	done, began := make(chan error, 1), time.Now()
	go func() {
		upgrade := func() error {
			_, err := b.Upgrade(ctx, fmt.Sprint("plugin:probe@", version))
			return err
		}
		err := upgrade()
		for err != nil && notify.Sleep(ctx, 200*time.Millisecond) {
			err = upgrade()
		}
		done <- err
	}()
	if version == 1 || rand.IntN(5) == 0 {
		check(t, <-done)
		*took = time.Since(began)
		return
	}
	time.Sleep(*took*3/5 + rand.N(*took/2)) // this aims a fault, and nothing depends on it
	kills[killSomething(t, nodes, func(n *dev.Node) { b.killPlugin(t, n, version) })]++
	check(t, <-done)
}

// killPlugin kills one of the bank's processes on a node: the old version, the new one, a trial or a reader.
func (b *bank) killPlugin(t *testing.T, n *dev.Node, version int) {
	var pids []int
	for _, v := range []int{version - 1, version} {
		info, err := n.RPC().PluginInfo(eventually.Context(t), &pb.PluginInfoRequest{Name: strings.TrimSuffix(fmt.Sprint("probe@", v), "@0")})
		check(t, err)
		for _, p := range info.GetPlugin().GetProcesses() {
			if p.GetGroup() == b.name {
				pids = append(pids, int(p.GetPid()))
			}
		}
	}
	if len(pids) > 0 {
		_ = offspring.Signal(pids[rand.IntN(len(pids))], os.Kill) // it may have ended
	}
}
