package agent

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	gometrics "github.com/hashicorp/go-metrics"
	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"
)

// The versions of raft and memberlist in go.mod report to the node's registry, with their labels.
func TestLibrariesReportToTheNode(t *testing.T) {
	r, err := newMetrics()
	if err != nil {
		t.Fatal(err)
	}
	applyWithRaft(t)
	joinWithMemberlist(t)
	all, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range all {
		what := f.GetType().String() + " " + f.GetName()
		for _, l := range f.GetMetric()[0].GetLabel() {
			what += " " + l.GetName()
		}
		got = append(got, what)
	}
	for _, want := range []string{
		"COUNTER raft_apply", "GAUGE raft_commitNumLogs", "SUMMARY raft_commitTime",
		"COUNTER memberlist_tcp_connect", "GAUGE memberlist_node_instances node_state",
	} {
		if !slices.Contains(got, want) {
			t.Errorf("%q is not among %q", want, got)
		}
	}
}

// A program's module may select later versions of raft and memberlist, which report to hashicorp/go-metrics.
// A node shows everything that they measure, also what raft measures for each message.
func TestMetricsOfLibraries(t *testing.T) {
	r, err := newMetrics()
	if err != nil {
		t.Fatal(err)
	}
	gometrics.MeasureSince([]string{"raft", "rpc", "appendEntries", "storeLogs"}, time.Now())
	gometrics.MeasureSince([]string{"raft", "replication", "heartbeat"}, time.Now())
	gometrics.IncrCounter([]string{"raft", "apply"}, 1)
	gometrics.SetGauge([]string{"raft", "commitNumLogs"}, 1)
	all, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range all {
		if strings.HasPrefix(f.GetName(), "raft_") {
			got = append(got, f.GetName())
		}
	}
	if want := []string{"raft_apply", "raft_commitNumLogs", "raft_replication_heartbeat", "raft_rpc_appendEntries_storeLogs"}; !slices.Equal(got, want) {
		t.Errorf("recorded: %v, want %v", got, want)
	}
}

func applyWithRaft(t *testing.T) {
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput = "n1", io.Discard
	c.HeartbeatTimeout, c.LeaderLeaseTimeout = 5*time.Millisecond, 5*time.Millisecond // the only voter cannot lose its lease
	store := raft.NewInmemStore()
	addr, transport := raft.NewInmemTransport("")
	node, err := raft.NewRaft(c, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = node.Shutdown().Error() }()
	if err := node.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: addr}}}).Error(); err != nil {
		t.Fatal(err)
	}
	<-node.LeaderCh()
	if err := node.Apply(nil, 0).Error(); err != nil {
		t.Fatal(err)
	}
}

func joinWithMemberlist(t *testing.T) {
	var network memberlist.MockNetwork
	var addrs []string
	for _, name := range []string{"n1", "n2"} {
		c := memberlist.DefaultLANConfig()
		c.Name, c.LogOutput, c.Transport = name, io.Discard, network.NewTransport(name)
		c.ProbeInterval, c.GossipInterval = 0, 0 // a packet would wait for ever for a mock that has shut down
		list, err := memberlist.Create(c)
		if err != nil {
			t.Fatal(err)
		}
		defer list.Shutdown()
		if _, err := list.Join(addrs); err != nil {
			t.Fatal(err)
		}
		addrs = append(addrs, list.LocalNode().Address())
	}
}
