//go:build unix

package pluginsuite

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/ncruces/go-sqlite3"
)

func TestSQLFlippedBitsAreMendedInGo_long(t *testing.T)    { sqlInGo.flipBits(t) }
func TestSQLFlippedBitsAreMended_long_python(t *testing.T) { sqlInPython.flipBits(t) }

func TestSQLFlippedBitsAreMended_long_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlInTypeScript.flipBits(t)
}

func TestSQLStatesAgreeAmongChangesInGo_long(t *testing.T)    { sqlInGo.agreeAmongChanges(t) }
func TestSQLStatesAgreeAmongChanges_long_python(t *testing.T) { sqlInPython.agreeAmongChanges(t) }

func TestSQLStatesAgreeAmongChanges_long_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlInTypeScript.agreeAmongChanges(t)
}

// In the file, the row of these notes has the note just after the name, and the index has not.
var noteTables = all{"create table notes (id integer primary key, name text, note text); create index by_name on notes (name);" +
	"insert into notes (name, note) values ('apples', 'sweet'), ('lemons', 'sour'); create table other (n)"}

// A harm changes the bytes of a database.
type harm func(file []byte)

func flipRow(file []byte) { file[bytes.Index(file, []byte("lemonssour"))+len("lemons")] ^= 4 }

func flipIndex(file []byte) { file[regexp.MustCompile(`lemons[^s]`).FindIndex(file)[0]+1] ^= 4 }

func zeroPage(file []byte) {
	const pageBytes = 4096
	clear(file[bytes.Index(file, []byte("lemonssour"))/pageBytes*pageBytes:][:pageBytes])
}

// flipBits harms a file under a running machine. Nobody asks for a check, and nobody rebuilds.
func (l sqlLanguage) flipBits(t *testing.T) {
	t.Parallel() // it waits a minute for the next check
	cases := map[string]struct {
		onLeader bool
		harm     harm
	}{
		"raft-row-of-leader":     {true, flipRow},
		"vsr-row-of-follower":    {false, flipRow},
		"vsr-index-of-leader":    {true, flipIndex},
		"raft-index-of-follower": {false, flipIndex},
		"raft-page-of-leader":    {true, zeroPage},
	}
	nodes := startBanks(t, l.probe(t), slices.Sorted(maps.Keys(cases)), noteTables)
	c, err := client.New(client.Config{Addresses: nodes.ClientAddrs()})
	check(t, err)
	defer c.Close()
	kept := map[string]func() []string{}
	for name, x := range cases {
		b := &bank{Group: c.Group(name), name: name}
		b.touch(t)
		s := b.awaitAgreement(t, nodes)
		victim := slices.IndexFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool { return (r.GetNode() == s.GetLeader()) == x.onLeader })
		node := slices.IndexFunc(nodes.Nodes, func(n *dev.Node) bool { return n.Name == s.GetReplicas()[victim].GetName() })
		files := func(dir string) []string {
			found, _ := filepath.Glob(filepath.Join(nodes.Nodes[node].DataDir, "groups", s.GetInfo().GetId(), "replica", dir, "state-*.db"))
			return found
		}
		x.harm.doTo(t, files("machine-*")[0])
		kept[name] = func() []string { return files("replaced-*") }
		b.touch(t)
	}
	for name := range cases {
		b := &bank{Group: c.Group(name), name: name}
		eventually.True(t, name+" is rebuilt, and has kept its file", func() bool { return len(kept[name]()) == 1 })
		eventually.True(t, "all replicas of "+name+" agree again", func() bool {
			found, err := b.CheckStates(t.Context())
			return err == nil && !slices.ContainsFunc(found.GetReplicas(), func(r *pb.CheckedReplica) bool { return r.GetOutcome() != "agrees" })
		})
		for _, n := range nodes.Nodes {
			eventually.True(t, n.Name+" leads "+name, func() bool { return b.Transfer(t.Context(), n.Name) == nil })
			if got := b.ask(t, "select note from notes indexed by by_name where name = 'lemons'"); got != "sour" {
				t.Errorf("%s%s on %s answers %q", mark.Unsafe, name, n.Name, got)
			}
		}
	}
}

// doTo first moves all pages from the write-ahead log into the file.
func (h harm) doTo(t *testing.T, path string) {
	db, err := sqlite3.Open(path)
	check(t, err)
	check(t, db.BusyTimeout(eventually.Patience))
	check(t, db.Exec("pragma wal_checkpoint(truncate)"))
	check(t, db.Close())
	before, err := os.ReadFile(path)
	check(t, err)
	after := bytes.Clone(before)
	h(after)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	check(t, err)
	defer f.Close()
	for i := range after {
		if after[i] != before[i] {
			_, err := f.WriteAt(after[i:i+1], int64(i))
			check(t, err)
		}
	}
}

func (b *bank) touch(t *testing.T) {
	_, err := b.Propose(eventually.Context(t), []byte(toJSON(all{"insert into other values (1)"})))
	check(t, err)
}

// awaitAgreement waits until all replicas run, and their states have agreed in a check.
func (b *bank) awaitAgreement(t *testing.T, nodes *dev.Cluster) *pb.GroupStatusResponse {
	s, err := nodes.AwaitGroup(eventually.Context(t), b.name, func(s *pb.GroupStatusResponse) error {
		if slices.ContainsFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool { return r.GetStatesAgreedAt() <= 0 }) {
			return fmt.Errorf("the states of %s have not agreed yet: %q", b.name, s.GetProblems())
		}
		return dev.AllRunning(len(nodes.Nodes))(s)
	})
	check(t, err)
	return s
}

// agreeAmongChanges checks a bank without pause, among kills, upgrades and switches of its engine. -sql.soak says for how long.
func (l sqlLanguage) agreeAmongChanges(t *testing.T) {
	nodes := startBanks(t, l.probe(t), []string{"raft-at-first"}, bankTables, bankTables)
	c, err := client.New(client.Config{Addresses: nodes.ClientAddrs()})
	check(t, err)
	defer c.Close()
	b := &bank{Group: c.Group("raft-at-first"), name: "raft-at-first", tookEffect: map[int64]bool{}}
	var working sync.WaitGroup
	var agreed atomic.Int64
	open, closeBank := context.WithCancel(t.Context())
	defer working.Wait()
	defer closeBank()
	for range tellers {
		working.Go(func() {
			for open.Err() == nil && !t.Failed() {
				b.transfer(t)
			}
		})
	}
	working.Go(func() {
		for notify.Sleep(open, 100*time.Millisecond) {
			found, _ := b.CheckStates(open) // it fails while the group has no leader
			if slices.ContainsFunc(found.GetReplicas(), func(r *pb.CheckedReplica) bool { return r.GetOutcome() == "agrees" }) {
				agreed.Add(1)
			}
		}
	})

	versions := []string{"probe", "probe@1"}
	upgrades, switches, kills := 0, 0, 0
	for round, end := 0, time.Now().Add(*soakLength); (round < 4 || time.Now().Before(end)) && !t.Failed(); round++ {
		b.awaitHealth(t, nodes)
		before := agreed.Load()
		eventually.True(t, "the states agree once more", func() bool { return agreed.Load() > before || faultsFound(t, nodes) })
		switch round % 4 {
		case 0:
			upgrades++
			eventually.True(t, "the upgrade is done", func() bool {
				_, err := b.Upgrade(eventually.Context(t), "plugin:"+versions[upgrades%2])
				return err == nil
			})
		case 1:
			switches++
			eventually.True(t, "the switch is done", func() bool {
				_, err := b.SwitchEngine(eventually.Context(t), client.SwitchOptions{Engine: []string{"raft", "vsr"}[switches%2], Wait: true})
				return err == nil
			})
		default:
			kills++
			killSomething(t, nodes, func(n *dev.Node) {
				pid, err := n.PluginPID(eventually.Context(t), versions[upgrades%2], b.name)
				check(t, err)
				check(t, offspring.Signal(pid, os.Kill))
			})
		}
	}
	closeBank()
	working.Wait()
	b.audit(t, nodes)
	faultsFound(t, nodes)
	t.Logf("%d checks have agreed, among %d upgrades, %d switches and %d kills", agreed.Load(), upgrades, switches, kills)
}

var verdictOfFault = regexp.MustCompile(`.*(replica quarantined|states differ|has not passed its check).*`)

// faultsFound fails the test if a node has logged a verdict against a replica.
func faultsFound(t *testing.T, nodes *dev.Cluster) bool {
	for _, n := range nodes.Nodes {
		log, err := os.ReadFile(n.Log)
		check(t, err)
		if line := verdictOfFault.Find(log); line != nil {
			t.Errorf("%s%s says of sound replicas: %s", mark.Unsafe, n.Name, line)
		}
	}
	return t.Failed()
}
