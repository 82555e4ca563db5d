//go:build unix

package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// switchEvery is the least time from one switch to the next with -long. So -times 600 is half an hour or more.
const switchEvery = 3 * time.Second

// TestSwitchedAmongFaults_long moves the group from one engine to the other, again and again. In the middle
// of most switches, nodes are killed or cut off.
func TestSwitchedAmongFaults_long(t *testing.T) {
	t.Parallel()
	s := startSwitching(t)
	l, r := startLoad(t, s.addresses()), newRand(t)
	faults := []func(){s.killLeader, s.cutLeader, s.killAll, func() {}, s.killAny, s.cutAny}
	began, times := time.Now(), rounds(4, 60)
	for i := range times {
		l.more(50)
		next, to := time.Now().Add(either(0, switchEvery)), []string{"vsr", "raft"}[i%2]
		s.chosen, s.rng = s.leader(), r
		if i%len(faults) == 0 && *long {
			r.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
		}
		s.ask(client.SwitchOptions{Engine: to})
		time.Sleep(time.Duration(r.Int64N(int64(s.took)))) // the fault strikes at any moment of the switch
		faults[i%len(faults)]()
		s.ask(client.SwitchOptions{Engine: to, Wait: true})
		s.settled()
		l.more(50)
		time.Sleep(time.Until(next))
		l.round(fmt.Sprintf("switch %d, to %s", i+1, to))
	}
	t.Logf("%d switches in %s; a switch was refused or called off %d times", times, time.Since(began).Round(time.Second), s.repeated)
	s.conclude(l)
	s.oneEra()
}

// switching is a cluster whose links can be cut without privileges.
type switching struct {
	*agents
	cluster *dev.Cluster
	group   *client.Group
	rng     *rand.Rand
	chosen  *node         // the leader before the switch
	took    time.Duration // by a switch without a fault

	repeated int
}

func startSwitching(t *testing.T) *switching {
	t.Helper()
	blocks := fmt.Sprintf("snapshot { entries = 1000 }\ngroup %q {\n engine = \"vsr\"\n machine = %q\n replicas = %d\n}\n", group, either("builtin:kv", "plugin:kv"), size)
	if *long {
		blocks += fmt.Sprintf("plugin \"kv\" {\n path = %q\n sha256 = %q\n args = [\"plugin-serve\", \"kv-loud\"]\n}\n", binary, binarySum)
	}
	cluster, err := dev.NewCluster(dev.ClusterConfig{
		Binary: binary, Dir: keptDir(t), Nodes: size, Blocks: blocks, AnyPorts: true, LogLevel: *nodeLog, OwnTimeouts: true, Faults: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cluster.Kill()
		for _, n := range cluster.Nodes {
			judgeLog(t, n.Log)
		}
	})
	s := &switching{agents: &agents{t: t}, cluster: cluster}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	s.must(cluster.Start(ctx))
	for _, n := range cluster.Nodes {
		s.nodes = append(s.nodes, newNode(t, n.Name, n.ClientAddr()))
	}
	c, err := client.New(client.Config{Addresses: s.addresses()})
	s.must(err)
	t.Cleanup(func() { _ = c.Close() })
	s.group = c.Group(group)
	s.settled()
	began := time.Now()
	s.ask(client.SwitchOptions{Engine: "raft", Wait: true})
	s.took = time.Since(began)
	t.Logf("a switch without a fault takes %s", s.took.Round(time.Millisecond))
	return s
}

func (s *switching) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// ask repeats a request until it succeeds. A switch is refused while a member is away.
func (s *switching) ask(r client.SwitchOptions) {
	s.t.Helper()
	eventually.NoError(s.t, "the group switches to "+r.Engine, func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), patience)
		defer cancel()
		_, err := s.group.SwitchEngine(ctx, r)
		if err != nil {
			s.repeated++
		}
		return err
	})
}

func (s *switching) leaderNode() *dev.Node { return s.cluster.Nodes[slices.Index(s.nodes, s.chosen)] }
func (s *switching) anyNode() *dev.Node    { return s.cluster.Nodes[s.rng.IntN(size)] }

func (s *switching) killLeader() { s.killFor(s.leaderNode()) }
func (s *switching) killAny()    { s.killFor(s.anyNode()) }
func (s *switching) killAll()    { s.killFor(s.cluster.Nodes...) }
func (s *switching) cutLeader()  { s.cutFor(s.leaderNode()) }
func (s *switching) cutAny()     { s.cutFor(s.anyNode()) }

// lasts waits while a fault is in force. Some faults outlast the engines' timeouts.
func (s *switching) lasts() { time.Sleep(time.Duration(s.rng.Int64N(int64(2 * time.Second)))) }

func (s *switching) killFor(nodes ...*dev.Node) {
	for _, n := range nodes {
		n.Process().Kill()
	}
	s.lasts()
	for _, n := range nodes {
		s.must(n.Start())
	}
}

func (s *switching) cutFor(n *dev.Node) {
	s.must(s.cluster.Cut(n))
	s.lasts()
	s.must(s.cluster.Heal(n))
}

// oneEra checks that each replica has the directory of one engine, and all of the same.
func (s *switching) oneEra() {
	s.t.Helper()
	eventually.NoError(s.t, "the group is in one era", func() error {
		status, err := s.status()
		if err != nil {
			return err
		}
		var all []string
		for _, n := range s.cluster.Nodes {
			dirs, _ := filepath.Glob(filepath.Join(n.DataDir, "groups", status.GetInfo().GetId(), "replica", "engine*"))
			for _, dir := range dirs {
				all = append(all, filepath.Base(dir))
			}
		}
		if len(all) != size || len(slices.Compact(slices.Clone(all))) != 1 {
			return fmt.Errorf("its replicas have the directories %v", all)
		}
		return nil
	})
}
