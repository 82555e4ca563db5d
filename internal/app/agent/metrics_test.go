package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	gometrics "github.com/hashicorp/go-metrics"
)

// A node shows everything that raft and memberlist measure, also what raft measures for each message.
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
