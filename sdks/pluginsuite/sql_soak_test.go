//go:build unix

package pluginsuite

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

func TestSQLAmongKills_long_python(t *testing.T) { sqlInPython.soak(t) }

func TestSQLAmongKills_long_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlInTypeScript.soak(t)
}

var soakLength = flag.Duration("sql.soak", 30*time.Second, "how long the transfers on SQLite go on among kills")

const (
	accounts, openingBalance = 50, 1000
	tellers                  = 4
)

// Account 0 holds the money that a timer will pass on. The table transfers has a row for each that took effect.
var bankTables = all{
	"create table accounts (id integer primary key, balance integer not null check (balance >= 0)); create table transfers (id integer primary key);" +
		numbers(accounts) + fmt.Sprintf("insert into accounts select i, %d from n union all values (0, 0)", openingBalance),
}

// soak runs one bank on each engine, on three real nodes. It kills plugins, nodes, and all nodes at once.
func (l sqlLanguage) soak(t *testing.T) {
	engines := []string{"raft", "vsr"}
	nodes := startBanks(t, l.probe(t), engines, bankTables)
	whileBanksWork(t, nodes, engines, func(banks []*bank) {
		kills := map[string]int{}
		for end := time.Now().Add(*soakLength); time.Now().Before(end) && !t.Failed(); {
			for _, b := range banks {
				b.awaitHealth(t, nodes)
				b.checkSum(t)
			}
			kills[killSomething(t, nodes, func(n *dev.Node) {
				pid, err := n.PluginPID(eventually.Context(t), "probe", engines[rand.IntN(len(engines))])
				check(t, err)
				check(t, offspring.Signal(pid, os.Kill))
			})]++
		}
		t.Logf("kills: %v", kills)
	})
}

// whileBanksWork sends transfers to each group until a function returns, and then audits them.
func whileBanksWork(t *testing.T, nodes *dev.Cluster, groups []string, disturb func([]*bank)) {
	c, err := client.New(client.Config{Addresses: nodes.ClientAddrs()})
	check(t, err)
	defer c.Close()

	var banks []*bank
	var working sync.WaitGroup
	open, closeBanks := context.WithCancel(t.Context())
	defer working.Wait()
	defer closeBanks()
	for _, name := range groups {
		b := &bank{Group: c.Group(name), name: name, tookEffect: map[int64]bool{}}
		banks = append(banks, b)
		for range tellers {
			working.Go(func() {
				for open.Err() == nil && !t.Failed() {
					b.transfer(t)
				}
			})
		}
	}
	disturb(banks)
	closeBanks()
	working.Wait()
	for _, b := range banks {
		b.audit(t, nodes)
	}
}

// startBanks configures the plugin "probe" with the first migrations, and "probe@1", "probe@2" and so on with the others.
// The name of each group begins with its engine.
func startBanks(t *testing.T, probe string, groups []string, versions ...all) *dev.Cluster {
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	sum, err := filehash.SHA256(probe)
	check(t, err)
	blocks := "snapshot { entries = 1000 }\n"
	for i, migrations := range versions {
		name, value, _ := strings.Cut(probeEnv(migrations)[0], "=")
		label := strings.TrimSuffix(fmt.Sprint("probe@", i), "@0")
		blocks += fmt.Sprintf("plugin %q {\n path = %q\n sha256 = %q\n env = { %s = %q }\n}\n", label, probe, sum, name, value)
	}
	for _, group := range groups {
		engine, _, _ := strings.Cut(group, "-")
		blocks += fmt.Sprintf("group %q {\n engine = %q\n machine = \"plugin:probe\"\n replicas = 3\n}\n", group, engine)
	}
	nodes, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: shortDir(t), Nodes: 3, Blocks: blocks, AnyPorts: true})
	check(t, err)
	t.Cleanup(nodes.Kill)
	check(t, nodes.Start(eventually.Context(t)))
	return nodes
}

// killSomething says what it has killed. It starts nodes again.
func killSomething(t *testing.T, nodes *dev.Cluster, killPlugin func(*dev.Node)) string {
	what, victims := "a node", []*dev.Node{nodes.Nodes[rand.IntN(len(nodes.Nodes))]}
	switch rand.IntN(5) {
	case 0, 1:
		killPlugin(victims[0])
		return "a plugin"
	case 2:
		what, victims = "all nodes", nodes.Nodes
	}
	for _, n := range victims {
		n.Process().Kill()
	}
	for _, n := range victims {
		check(t, n.Start())
	}
	for _, n := range victims {
		check(t, n.WaitReady(eventually.Context(t)))
	}
	return what
}

// A bank is one group, and what its clients know.
type bank struct {
	*client.Group
	name           string
	sent, answered atomic.Int64

	mu         sync.Mutex
	tookEffect map[int64]bool // by the transfer; it lacks those whose outcome is unknown
}

// transfer sends one command. Some throw or refuse halfway, some overdraw, and some leave their second half to a timer.
func (b *bank) transfer(t *testing.T) {
	id, amount := b.sent.Add(1), 1+rand.IntN(400)
	add := func(account, amount int) string {
		return fmt.Sprintf("update accounts set balance = balance + %d where id = %d", amount, account)
	}
	credit, debit := add(1+rand.IntN(accounts), amount), add(1+rand.IntN(accounts), -amount)
	record := fmt.Sprintf("insert into transfers values (%d)", id)
	actions, mustFail := all{record, credit, debit}, false
	switch rand.IntN(10) {
	case 0:
		actions, mustFail = all{record, credit, throw, debit}, true
	case 1:
		actions, mustFail = all{record, debit, do{"timer": fmt.Sprint(id), "after": 1, "then": all{credit}}, do{"refuse": "halfway"}}, true
	case 2:
		actions = all{record, debit, do{"try": all{do{"nested": all{credit, throw}}}}, credit}
	case 3:
		actions = all{record, add(0, amount), do{"timer": fmt.Sprint(id), "after": rand.IntN(2000), "then": all{credit, add(0, -amount)}}, debit}
	}
	ctx, cancel := context.WithTimeout(t.Context(), eventually.Patience)
	defer cancel()
	_, err := b.Propose(ctx, []byte(toJSON(actions)))
	isRefused := errors.Is(err, client.ErrRefused)
	switch {
	case err != nil && !isRefused:
		return
	case err == nil && mustFail, isRefused && strings.Contains(err.Error(), "UNIQUE"): // it was executed twice
		t.Errorf("%s%s: %s gives %v", mark.Unsafe, b.name, toJSON(actions), err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tookEffect[id] = err == nil
	b.answered.Add(1)
}

func (b *bank) awaitHealth(t *testing.T, nodes *dev.Cluster) {
	enough := b.answered.Load() + 100
	eventually.True(t, b.name+" answers transfers", func() bool { return b.answered.Load() >= enough || t.Failed() })
	eventually.True(t, "all machines of "+b.name+" run", func() bool {
		s, err := nodes.Status(t.Context(), b.name)
		running := 0
		for _, r := range s.GetReplicas() {
			if r.GetMachine().GetState() == "running" {
				running++
			}
		}
		return err == nil && running == len(nodes.Nodes)
	})
}

func (b *bank) ask(t *testing.T, statement string) string {
	a, err := b.Query(eventually.Context(t), []byte(toJSON(all{statement})), client.ReadOptions{})
	check(t, err)
	return string(a.Value)
}

func (b *bank) checkSum(t *testing.T) {
	if sum := b.ask(t, "select sum(balance) from accounts"); sum != fmt.Sprint(accounts*openingBalance) {
		t.Fatalf("%s%s: the accounts add up to %s", mark.Unsafe, b.name, sum)
	}
}

// audit waits for the timers, and compares the replicas with each other and with what the clients were told.
func (b *bank) audit(t *testing.T, nodes *dev.Cluster) {
	eventually.True(t, "the timers have fired", func() bool { return b.ask(t, "select count(*) from diarchy_timers") == "0" })
	if held := b.ask(t, "select balance from accounts where id = 0"); held != "0" {
		t.Errorf("%s%s: the timers have left %s", mark.Unsafe, b.name, held)
	}
	b.checkSum(t)
	const page = 100_000
	recorded := map[string]bool{}
	for from := int64(0); from <= b.sent.Load(); from += page {
		for id := range strings.FieldsSeq(b.ask(t, fmt.Sprintf("select id from transfers where id between %d and %d", from, from+page-1))) {
			recorded[id] = true
		}
	}
	for id, want := range b.tookEffect {
		if recorded[fmt.Sprint(id)] != want {
			t.Fatalf("%s%s: the sender of transfer %d was told that it took effect: %v", mark.Unsafe, b.name, id, want)
		}
	}
	// Replicas are compared at the same command, so no tick with a timer may come after the last one.
	_, err := b.Propose(eventually.Context(t), []byte("[]"))
	check(t, err)
	_, err = nodes.AwaitGroup(eventually.Context(t), b.name, dev.AllRunning(len(nodes.Nodes)))
	check(t, err)
	number, _, err := nodes.Compare(eventually.Context(t), b.name)
	check(t, err)
	t.Logf("%s: %d transfers were sent, %d answered, %d took effect; the replicas are equal at command %d",
		b.name, b.sent.Load(), b.answered.Load(), len(recorded), number)
}
