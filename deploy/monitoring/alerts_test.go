//go:build unix

package monitoring

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
)

// TestAlertsFire_monitoring causes a fault of each kind, and waits until a real Prometheus reports it.
// TestRules_extended checks that no alert is missing in this test.
func TestAlertsFire_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	backups, machines := t.TempDir(), faultyMachines(t)
	cl := start(t, func(node int) string {
		return groups + machines(node) + fmt.Sprintf("backup {\n schedule = \"@every 1s\"\n to = %q\n}\n", backups)
	}, "on-raft", "on-vsr", "crashing", "differing")
	// Lower the thresholds of two alerts: a backup then counts as too old after 5 seconds, and one
	// failed backup is enough.
	rules := strings.NewReplacer("> 26 * 3600", "> 5", "[6h])) > 2", "[6h])) > 0").Replace(soon(t))
	f := &faults{server: prometheus(t, configFor(cl), rules), cl: cl}
	f.awaitAlert("NoBackup") // no group has data yet
	c := f.connect()
	for _, g := range []string{"on-raft", "on-vsr"} {
		f.repeat(func(ctx context.Context) { _, _ = c.Group(g).KV().Put(ctx, "key", []byte("value"), 0) })
	}

	f.await("a backup", "diarchy_backup_last_success_timestamp_seconds")
	f.do(os.Rename(backups, backups+"-moved")) // all further backups fail

	f.exceedQuota(c.Group("on-vsr"))
	f.useUpKeys(c.Group("on-vsr"))
	f.skipCommand(c.Group("crashing"))
	f.spoilState(c.Group("differing"))
	f.causeRepeatedFaults(c)
	go func() { // the answer can take half a minute, because killed machines restart after longer and longer pauses
		if _, err := c.Group("crashing").Propose(t.Context(), []byte("put key")); err == nil {
			t.Error("a command that crashes the machine has a result")
		}
	}()
	last := cl.Nodes[2]
	f.do(cl.ShiftClock(last, time.Second))
	f.awaitAlert("ClocksApart")
	f.do(cl.ShiftClock(last, 0))
	f.awaitAlert("MachineHalted")
	f.slowDisks()
	f.do(cl.SlowDisk(last, time.Hour)) // its replicas answer, but store nothing
	f.awaitAlert("DiskHangs")
	f.awaitAlert("QuorumAtRisk", `group="on-raft"`)
	f.awaitAlert("ReplicaBehind", `group="on-raft"`)
	f.awaitAlert("ReplicaStuck")
	f.do(cl.HealDisk(last))
	f.fillDisk(last)
	f.awaitAlert("BackupFails")
	f.awaitAlert("BackupTooOld")

	last.Process().Kill()
	f.awaitAlert("NodeDown")
	f.awaitAlert("ReplicaDown")
	cl.Nodes[1].Process().Kill()
	f.awaitAlert("GroupWithoutLeader")
}

func TestElectionAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	for _, group := range []string{"on-raft", "on-vsr"} {
		t.Run(group, func(t *testing.T) {
			cl := start(t, func(int) string { return groups }, group)
			label, rules := fmt.Sprintf("group=%q", group), strings.ReplaceAll(soon(t), "[10s]", "[30m]")
			scraped := fmt.Sprintf("count(diarchy_elections_won_total{%s}) == 3", label)
			f := &faults{server: prometheus(t, configFor(cl), rules), cl: cl}
			f.await("all nodes are scraped", scraped)
			g := f.connect().Group(group)
			for i := range 13 { // the first node leads in the end
				eventually.NoError(t, "a handover", func() error { return g.Transfer(t.Context(), cl.Nodes[i%3].Name) })
			}
			f.await("many handovers without an alert", fmt.Sprintf(
				`diarchy_leader_changes_total{%s} offset 3s > 10 unless on (group) ALERTS{alertname="DiarchyLeaderChangesOften"}`, label))

			f.server = prometheus(t, configFor(cl), strings.Replace(rules, "won_total[30m])) > 6", "won_total[30m])) > 0", 1))
			f.await("all nodes are scraped", scraped)
			cl.Nodes[0].Process().Kill()
			f.awaitAlert("LeaderChangesOften", label)
		})
	}
}

func TestAlertWithoutTargets_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	prometheus(t, configFor(&dev.Cluster{}), soon(t)).awaitAlert("NotScraped")
}

func TestTimerAlerts_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	block := plantedGroups(t)("overdue", planted.Overdue)
	cl := start(t, func(int) string { return block }, "overdue")
	s := prometheus(t, configFor(cl), strings.Replace(soon(t), "diarchy_is_leader == 1) > 60", "diarchy_is_leader == 1) > 2", 1))
	s.awaitAlert("TimersFail", `group="overdue"`)
	s.awaitAlert("TimersLag", `group="overdue"`)
}

func TestConsumerAlerts_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	cl := start(t, func(int) string { return groups }, "on-vsr")
	f := &faults{server: prometheus(t, configFor(cl), strings.Replace(soon(t), "backlog_age_seconds) > 120", "backlog_age_seconds) > 2", 1)), cl: cl}
	g := f.connect().Group("on-vsr")
	f.do(g.CreateConsumer(t.Context(), client.ConsumerSpec{Name: "mail"}))
	f.do(g.SetLimits(t.Context(), &pb.Limits{BacklogBytes: 10}))
	_, err := g.KV().Put(t.Context(), "key", []byte("value"), 0)
	f.do(err)
	f.awaitAlert("BacklogNearlyFull", `group="on-vsr"`)
	f.awaitAlert("BacklogFull", `group="on-vsr"`)
	f.awaitAlert("ConsumerLags", `consumer="mail"`)
	var backup strings.Builder
	_, err = g.SaveSnapshot(t.Context(), &backup)
	f.do(err)
	_, err = g.RestoreSnapshot(t.Context(), strings.NewReader(backup.String()))
	f.do(err)
	f.awaitAlert("ConsumerRewound", `consumer="mail"`)
}

func TestOverloadAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	block := plantedGroups(t)("slow", planted.Slow)
	cl := start(t, func(int) string { return block }, "slow")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	g := f.connect().Group("slow")
	for range 20 {
		f.repeat(func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, _ = g.Propose(ctx, []byte("100ms"))
		})
	}
	f.awaitAlert("Overloaded", `group="slow"`)
}

func TestUnloadableBackupAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	block := plantedGroups(t)("spoilt", planted.Sound) + fmt.Sprintf("backup {\n schedule = \"@every 2s\"\n to = %q\n}\n", t.TempDir())
	cl := start(t, func(int) string { return block }, "spoilt")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	_, err := f.connect().Group("spoilt").Propose(t.Context(), []byte("put "+planted.Unloadable+" yes"))
	f.do(err)
	f.awaitAlert("BackupUnloadable", `group="spoilt"`)
}

func TestStateAlerts_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	group := plantedGroups(t)
	cl := start(t, func(node int) string {
		return group("all", planted.DamagedFile) + group("one", []string{planted.SoundFile, planted.SoundFile, planted.DamagedFile}[node])
	}, "all", "one")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	for _, name := range []string{"all", "one"} {
		_, err := f.connect().Group(name).Propose(t.Context(), []byte("anything"))
		f.do(err)
	}
	f.awaitAlert("StateFaulty", `group="all"`)
	f.awaitAlert("ReplicaMended", `group="one"`)
}

// faultyMachines configures two groups whose machines run in this test program. The returned
// function gives a node's configuration. In the group "crashing", a certain command crashes all
// machines. In the group "differing", only the machine on the third node returns other results.
func faultyMachines(t *testing.T) func(node int) string {
	group := plantedGroups(t)
	return func(node int) string {
		return group("crashing", "panics") + group("differing", []string{planted.Sound, planted.Sound, "clock"}[node])
	}
}

// plantedGroups returns a function that configures a group with a planted machine.
func plantedGroups(t *testing.T) func(name, machine string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	sum, err := filehash.SHA256(self)
	if err != nil {
		t.Fatal(err)
	}
	return func(name, machine string) string {
		key, value, _ := strings.Cut(served.Env(machine)[0], "=")
		return fmt.Sprintf("plugin %[1]q {\n path = %[2]q\n sha256 = %[3]q\n env = { %[4]s = %[5]q }\n}\ngroup %[1]q { machine = \"plugin:%[1]s\" }\n",
			name, self, sum, key, value)
	}
}

// skipCommand lets a group skip a command on which its machine panics. Afterwards the group halts at such commands again.
func (f *faults) skipCommand(g *client.Group) {
	f.do(g.SetOnCrash(f.t.Context(), "skip"))
	if _, err := g.Propose(f.t.Context(), []byte("put key")); client.CodeOf(err) != "skipped" {
		f.t.Errorf("a command that crashes the machine: %v", err)
	}
	f.awaitAlert("CommandsSkipped")
	f.do(g.SetOnCrash(f.t.Context(), "halt"))
}

// faults causes faults in a cluster that a Prometheus watches.
type faults struct {
	*server
	cl *dev.Cluster
}

func (f *faults) do(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *faults) connect() *client.Client {
	f.t.Helper()
	var addresses []string
	for _, n := range f.cl.Nodes {
		addresses = append(addresses, n.ClientAddr())
	}
	c, err := client.New(client.Config{Addresses: addresses})
	f.do(err)
	f.t.Cleanup(func() { _ = c.Close() })
	return c
}

// repeat calls a function again and again in the background, until the test ends or calls stop.
func (f *faults) repeat(call func(context.Context)) (stop func()) {
	ctx, stop := context.WithCancel(f.t.Context())
	go func() {
		for ctx.Err() == nil {
			call(ctx)
			time.Sleep(10 * time.Millisecond) // the nodes need the processors too
		}
	}()
	return stop
}

// causeRepeatedFaults kills a machine whenever it has restarted. Meanwhile one replica of another
// group computes a wrong result.
func (f *faults) causeRepeatedFaults(c *client.Client) {
	defer f.repeat(func(ctx context.Context) {
		pid, err := f.cl.Nodes[0].PluginPID(ctx, "crashing", "crashing")
		if err != nil {
			return // the machine has not restarted yet
		}
		_ = offspring.Signal(pid, os.Kill)
	})()
	_, err := c.Group("differing").Propose(f.t.Context(), []byte("stamp key"))
	f.do(err)
	f.awaitAlert("ReplicaQuarantined")
	f.awaitAlert("MachineDown", `group="crashing"`) // not "differing": there, the quarantined replica causes the same alert
}

func (f *faults) spoilState(g *client.Group) {
	_, err := g.Propose(f.t.Context(), []byte("put "+planted.Unsavable+" yes"))
	f.do(err)
	stop := f.repeat(func(ctx context.Context) { _, _ = g.TakeSnapshot(ctx) })
	f.awaitAlert("LogGrows")
	stop()
	_, err = g.Propose(f.t.Context(), []byte("put "+planted.Unsavable+" no"))
	f.do(err)
}

func (f *faults) exceedQuota(g *client.Group) {
	f.do(g.SetQuota(f.t.Context(), 100))
	stop := f.repeat(func(ctx context.Context) { _, _ = g.KV().Append(ctx, "key", []byte("more")) })
	f.awaitAlert("QuotaNearlyUsed")
	f.awaitAlert("OverQuota")
	stop()
	f.do(g.SetQuota(f.t.Context(), 0))
}

func (f *faults) useUpKeys(g *client.Group) {
	f.do(g.SetLimits(f.t.Context(), &pb.Limits{Keys: 5}))
	for _, key := range []string{"a", "b", "c", "d"} {
		_, err := g.KV().WithIdempotencyKey(key).Add(f.t.Context(), "keyed", 1)
		f.do(err)
	}
	f.awaitAlert("KeysNearlyUsed")
	_, err := g.KV().WithIdempotencyKey("e").Add(f.t.Context(), "keyed", 1)
	f.do(err)
	f.awaitAlert("KeysFull")
	f.do(g.SetLimits(f.t.Context(), &pb.Limits{Keys: 1000}))
}

// slowDisks makes the disks of two nodes slow, so that every majority includes a slow disk. Clients
// then send more commands than the group's two queues can hold (16,384 each).
func (f *faults) slowDisks() {
	for _, n := range f.cl.Nodes[1:] {
		f.do(f.cl.SlowDisk(n, 600*time.Millisecond)) // a new file takes two syncs, which must not count as a hang
	}
	ctx, stop := context.WithCancel(f.t.Context())
	defer stop()
	for range 6 { // a single client has at most 8192 commands in flight
		g := f.connect().Group("on-raft")
		for range 6000 {
			go func() {
				for ctx.Err() == nil {
					_, _ = g.ProposeWithoutSession(ctx, kv.Put("key", nil, 0))
				}
			}()
		}
	}
	f.awaitAlert("DiskSlow")
	f.awaitAlert("QueueFull")
	f.awaitAlert("CommandsSlow")
	for _, n := range f.cl.Nodes[1:] {
		f.do(f.cl.HealDisk(n))
	}
}

func (f *faults) fillDisk(n *dev.Node) {
	// A replica that catches up needs a new file, and would wait for room instead of failing.
	f.await("its replicas have caught up", `absent(ALERTS{alertname=~"DiarchyReplica(Behind|Stuck)",group=~"on-.*"})`)
	f.do(f.cl.FullDisk(n))
	f.await("the disk has no free space", "diarchy_disk_free_bytes == 0")
	f.awaitAlert("DiskNearlyFull")
	f.awaitAlert("RoomLow")
	f.awaitAlert("ReplicaProblem")
	c := f.connect() // the failed replica is removed, and the new one finds no room
	stop := f.repeat(func(ctx context.Context) { _ = c.Group("on-vsr").Replace(ctx, n.Name, n.Name, false) })
	f.awaitAlert("TooFewVoters")
	stop()
	f.do(f.cl.HealDisk(n))
}

// TestNoRoomAlert_monitoring has a cluster of its own, because it takes the room of all nodes.
func TestNoRoomAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	cl := start(t, func(int) string { return groups }, "on-raft", "on-vsr")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	f.await("the groups have room", "diarchy_group_no_room == 0")
	for _, n := range cl.Nodes {
		f.do(cl.FullDisk(n))
	}
	f.awaitAlert("NoRoom")
}

// TestBadlyPlacedAlert_monitoring has two voters of a group in one zone, and a third zone without any.
func TestBadlyPlacedAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	cl := startNodes(t, 4, func(node int) string { return fmt.Sprintf("zone = \"%c\"\n", "aabc"[node]) })
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	c := f.connect()
	f.do(c.SetAutoMoves(t.Context(), false))
	_, err := c.CreateGroup(t.Context(), &pb.GroupSpec{Name: "orders", Nodes: []string{cl.Nodes[0].Name, cl.Nodes[1].Name, cl.Nodes[2].Name}})
	f.do(err)
	f.do(c.Group("orders").SetTied(t.Context(), false))
	f.awaitAlert("BadlyPlaced", `group="orders"`)
	f.await("the metric", `diarchy_group_survives_zone_losses{group="orders"} == 0`)
}

// TestProblemAlert_monitoring causes a problem that belongs to no group.
func TestProblemAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	settings := []string{fmt.Sprintf("backup {\n schedule = \"@every 1h\"\n to = %q\n}\n", t.TempDir()), "", ""}
	cl := start(t, func(node int) string { return settings[node] }, "system")
	s := prometheus(t, configFor(cl), soon(t))
	s.awaitAlert("Problem", `problem="backups-unscheduled"`, `severity="warning"`)
	cl.Nodes[0].Process().Kill()
	cl.Nodes[1].Process().Kill()
	s.await("the metric without a leader", `diarchy_cluster_problem{problem="quorum-lost"}`)
}

func TestStandbyAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	cl := startNodes(t, 4, func(node int) string { return fmt.Sprintf("zone = \"%c\"\n", "abcs"[node]) })
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	c := f.connect()
	f.do(c.Group("system").ChangeMembership(t.Context(), pb.ChangeOp_CHANGE_OP_DEMOTE, cl.Nodes[3].Name, 0, false)) // a founder
	f.do(c.SetStandby(t.Context(), []string{"s"}, false))
	_, err := c.CreateGroup(t.Context(), &pb.GroupSpec{Name: "orders"})
	f.do(err)
	f.await("a learner that keeps up", `diarchy_standby_lag_seconds{group="orders"} == 0`)
	cl.Nodes[3].Process().Kill()
	write(t, cl, "orders")
	f.await("the lag", `diarchy_standby_lag_seconds{group="orders"} > 10`)
	f.awaitAlert("StandbyBehind", `group="orders"`)
}

func TestArchiveAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	block := fmt.Sprintf("backup {\n schedule = \"@yearly\"\n to = %q\n continuous = true\n}\n", t.TempDir()+"/unmounted")
	cl := start(t, func(int) string { return groups + block }, "on-raft", "on-vsr")
	f := &faults{server: prometheus(t, configFor(cl), strings.Replace(soon(t), "lag_seconds) > 60", "lag_seconds) > 10", 1)), cl: cl}
	f.awaitAlert("ArchiveLags", `group="on-vsr"`)
}

// TestNodeCopiedAlert_monitoring takes a node's marks away, as an image from before its first one would.
func TestNodeCopiedAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	cl := start(t, func(int) string { return groups }, "on-raft", "on-vsr")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	eventually.True(t, "the first node has the marks of both others", func() bool {
		stored, _ := os.ReadFile(filepath.Join(cl.Nodes[0].DataDir, "lineage.json"))
		_, others, _ := strings.Cut(string(stored), `"others"`)
		return strings.Count(others, `"count"`) == 2
	})
	n := cl.Nodes[2]
	n.Process().Kill()
	for _, name := range []string{"lineage.json", "lineage.json.copy"} {
		f.do(os.Remove(filepath.Join(n.DataDir, name)))
	}
	f.do(n.Start())
	f.awaitAlert("NodeCopied")
}

// TestClusterSplitAlert_monitoring recovers the catalogue on a node that was drained while it was down.
func TestClusterSplitAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	cl := start(t, func(int) string { return "" }, "system")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	c, n := f.connect(), cl.Nodes[2]
	n.Process().Kill()
	eventually.True(t, "the node is drained", func() bool {
		rep, _ := c.DrainNode(t.Context(), &pb.DrainNodeRequest{Node: n.Name, Shrink: true})
		return rep.GetDone()
	})
	args := []string{"group", "recover", "system", "--data-dir", n.DataDir, "--peers", n.Name, "--i-accept-loss"}
	if out, err := exec.CommandContext(t.Context(), binary, args...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	f.do(n.Start())
	f.awaitAlert("ClusterSplit")
}

// TestNetworkAlerts_monitoring narrows the links of a leader, and then blocks its gossip.
func TestNetworkAlerts_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	cl := start(t, func(int) string { return groups }, "on-raft", "on-vsr")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	g, first := f.connect().Group("on-raft"), cl.Nodes[0]
	eventually.NoError(t, "the first node leads", func() error { return g.Transfer(t.Context(), first.Name) })
	f.do(cl.NarrowLinks(first, 20_000))
	stop := f.repeat(func(ctx context.Context) { _, _ = g.KV().Put(ctx, "key", make([]byte, 8000), 0) })
	f.awaitAlert("LinkNarrow")
	f.awaitAlert("NodeOnProbation", fmt.Sprintf("node=%q", first.Name))
	stop()
	f.do(cl.NarrowLinks(nil, 0))
	f.do(cl.BlockGossip(first))
	f.awaitAlert("GossipBlocked", fmt.Sprintf("node=%q", first.Name))
}

// TestArchiveFaultAlerts_monitoring deletes a group's pieces, and then adds one that the group has not written.
func TestArchiveFaultAlerts_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	place := t.TempDir()
	block := fmt.Sprintf("backup {\n schedule = \"@yearly\"\n to = %q\n continuous = true\n}\n", place)
	cl := start(t, func(int) string { return groups + block }, "on-raft", "on-vsr")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	c := f.connect()
	defer f.repeat(func(ctx context.Context) { _, _ = c.Group("on-vsr").Propose(ctx, []byte("any")) })()
	var pieces []string
	eventually.True(t, "the group has pieces", func() bool {
		pieces, _ = filepath.Glob(place + "/continuous/*/groups/on-vsr_*/log/*")
		return len(pieces) > 1
	})
	for _, piece := range pieces {
		f.do(os.Remove(piece))
	}
	f.awaitAlert("ArchiveFaulty", `group="on-vsr"`)
	f.do(os.WriteFile(filepath.Dir(pieces[0])+"/00000000001000000000-1000000-1-0-0", nil, 0o600))
	f.awaitAlert("ArchiveForked", `group="on-vsr"`)
}

// TestPastRewrittenAlert_monitoring lets a lone machine that reads the clock execute its log again.
func TestPastRewrittenAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	machines := faultyMachines(t)
	cl := start(t, func(int) string {
		return machines(2) + "group \"lone\" {\n machine = \"plugin:differing\"\n replicas = 1\n}\n"
	}, "differing")
	f := &faults{server: prometheus(t, configFor(cl), soon(t)), cl: cl}
	g := f.connect().Group("lone")
	eventually.NoError(t, "the group takes a command", func() error {
		_, err := g.Propose(t.Context(), []byte("stamp key"))
		return err
	})
	stop := f.repeat(func(ctx context.Context) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(3 * time.Second): // if the log has no digest yet, the next round finds one
		}
		for _, n := range cl.Nodes {
			if pid, err := n.PluginPID(ctx, "differing", "lone"); err == nil {
				_ = offspring.Signal(pid, os.Kill)
			}
		}
	})
	f.await("the replay differs", `diarchy_group_problem{problem="replay-differs"}`)
	stop()
	f.awaitAlert("PastRewritten", `severity="critical"`)
}

// TestCertificateAlert_monitoring: Prometheus uses the example configuration to read the metrics of a node
// with TLS and tokens. The node's certificate expires tomorrow.
func TestCertificateAlert_monitoring(t *testing.T) {
	if !*long {
		t.Skip("runs only with -long: make monitoring")
	}
	t.Parallel()
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	ca, issued := certs.Pair{Cert: file("ca.pem"), Key: file("ca-key.pem")}, time.Now().Add(24*time.Hour-certs.LeafValidity)
	if err := certs.CreateCA(ca, certs.CAOptions{Now: issued}); err != nil {
		t.Fatal(err)
	}
	leaf := certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "n1"}, Now: issued}
	if err := certs.CreateLeaf(ca, certs.Pair{Cert: file("n1.pem"), Key: file("n1-key.pem")}, leaf); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"admin.token", "diarchy.token"} {
		if err := os.WriteFile(file(name), []byte(strings.Repeat(name, 4)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	taken, ports := map[int]bool{}, [3]int{}
	for i := range ports {
		var err error
		if ports[i], err = dev.Port(0, taken); err != nil {
			t.Fatal(err)
		}
	}
	node := exec.CommandContext(t.Context(), binary, "agent", "--name", "n1", "--data-dir", file("data"), "--gossip-bootstrap-expect", "1",
		"--gossip-bind", dev.Loopback(ports[0]), "--peer-bind", dev.Loopback(ports[1]), "--client-bind", dev.Loopback(ports[2]),
		"--tls-ca-file", file("ca.pem"), "--tls-cert-file", file("n1.pem"), "--tls-key-file", file("n1-key.pem"),
		"--client-token-file", file("admin.token"), "--client-readonly-token-file", file("diarchy.token"))
	log := &strings.Builder{}
	node.Stdout, node.Stderr, node.Env = log, log, dev.PlainEnvironment()
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = node.Process.Kill()
		_ = node.Wait()
		if t.Failed() {
			t.Log(log)
		}
	})
	config := strings.NewReplacer("15s", "1s", "credentials_file: diarchy.token", "credentials_file: "+file("diarchy.token"), "ca_file: ca.pem", "ca_file: "+file("ca.pem"),
		"n1.internal:7960", dev.Loopback(ports[2]), "          - n2.internal:7960\n", "", "          - n3.internal:7960\n", "").Replace(read(t, "prometheus.yml"))
	s := prometheus(t, config, soon(t))
	eventually.True(t, "the node answers", func() bool {
		n, err := s.query("up == 1")
		return err == nil && n == 1
	})
	s.awaitAlert("CertificateExpires")
	if err := os.Remove(file("n1-key.pem")); err != nil {
		t.Fatal(err)
	}
	s.awaitAlert("CertificateNotLoaded")
}
