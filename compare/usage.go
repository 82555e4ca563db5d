package compare

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Usage implements Cluster. It reads the nodes' metrics and, on Linux, /proc. If a node's
// metrics cannot be read, Usage.Known lacks the figures that come from metrics.
func (c *agentCluster) Usage(ctx context.Context) ([]Usage, error) {
	out := make([]Usage, 0, len(c.nodes.Nodes))
	for _, n := range c.nodes.Nodes {
		u := Usage{Node: n.Name}
		if !n.Ended() {
			own := fmt.Sprintf("group=%q", groupName)
			err := eachMetric(ctx, n.Get, func(name, labels string, v float64) { u.take(name, strings.Contains(labels, own), v) })
			if err != nil && ctx.Err() != nil {
				return nil, err
			}
			readProcesses(n.Process().PID(), &u)
		}
		out = append(out, u)
	}
	return out, nil
}

const metricsWithin = 2 * time.Second

// eachMetric reads the metrics of a server, in Prometheus' text format. The function "get"
// requests a path from that server.
func eachMetric(ctx context.Context, get func(ctx context.Context, path string) (*http.Response, error), each func(name, labels string, v float64)) error {
	ctx, cancel := context.WithTimeout(ctx, metricsWithin)
	defer cancel()
	answer, err := get(ctx, "/metrics")
	if err != nil {
		return fmt.Errorf("read metrics: %w", err)
	}
	defer answer.Body.Close()
	lines := bufio.NewScanner(answer.Body)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		line := lines.Text()
		at := strings.LastIndexByte(line, ' ')
		if at < 0 || line[0] == '#' {
			continue
		}
		if v, err := strconv.ParseFloat(line[at+1:], 64); err == nil {
			name, labels, _ := strings.Cut(line[:at], "{")
			each(name, labels, v)
		}
	}
	return lines.Err()
}

// gather reads the metrics from a registry in this process.
func (u *Usage) gather(g prometheus.Gatherer) error {
	families, err := g.Gather()
	if err != nil {
		return err
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			ours := slices.ContainsFunc(m.GetLabel(), func(l *dto.LabelPair) bool { return l.GetName() == "group" && l.GetValue() == groupName })
			u.take(f.GetName(), ours, m.GetCounter().GetValue()+m.GetGauge().GetValue())
		}
	}
	return nil
}

// take stores one metric. ours is true if the metric belongs to the group under test.
func (u *Usage) take(name string, ours bool, v float64) {
	switch name {
	case "process_cpu_seconds_total":
		u.CPUus, u.Known = v*1e6, u.Known|KnowsCPU
	case "process_resident_memory_bytes":
		u.RSSBytes, u.Known = u.RSSBytes+v, u.Known|KnowsRSS
	case "go_memstats_mallocs_total":
		u.Allocs, u.Known = v, u.Known|KnowsAllocs
	case "diarchy_peer_sent_bytes_total":
		u.WireBytes, u.Known = v, u.Known|KnowsWireBytes
	}
	switch {
	case !ours:
	case name == "diarchy_is_leader":
		u.Leader, u.Known = v == 1, u.Known|KnowsLeader
	case name == "diarchy_applied_number":
		u.AppliedNumber, u.Known = uint64(v), u.Known|KnowsApplied
	case strings.HasSuffix(name, "_syncs_total"): // the beginning of the name depends on the engine
		u.Fsyncs, u.Known = u.Fsyncs+v, u.Known|KnowsFsyncs
	case strings.HasSuffix(name, "_written_bytes_total"):
		u.DiskBytes, u.Known = u.DiskBytes+v, u.Known|KnowsDiskBytes
	}
}

// readProcesses adds the usage of the state machines' processes, which the node's metrics
// lack.
func readProcesses(pid int, u *Usage) {
	children, err := childrenOf(pid)
	if err != nil {
		return
	}
	for _, child := range children {
		cpu, rss, err := processUse(child)
		if err != nil {
			continue // the process has ended
		}
		u.MachineCPUus, u.RSSBytes, u.Known = u.MachineCPUus+cpu, u.RSSBytes+rss, u.Known|KnowsMachineCPU
	}
}

// childrenOf returns the child processes of all threads of a process.
func childrenOf(pid int) ([]int, error) {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return nil, err
	}
	var out []int
	for _, t := range threads {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/children", pid, t.Name()))
		if err != nil {
			continue // the thread has ended, or the kernel does not list children
		}
		for _, f := range strings.Fields(string(text)) {
			if child, err := strconv.Atoi(f); err == nil {
				out = append(out, child)
			}
		}
	}
	return out, nil
}

// clockTick is the unit of times in /proc, in microseconds: Linux always reports 100 ticks
// a second.
const clockTick = 1e6 / 100

func processUse(pid int) (cpuUS, rss float64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, err
	}
	// The second field is the program's name in brackets. It may contain spaces and brackets.
	f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	if len(f) < 22 {
		return 0, 0, fmt.Errorf("/proc/%d/stat has %d fields", pid, len(f))
	}
	user, err1 := strconv.ParseFloat(f[11], 64)
	system, err2 := strconv.ParseFloat(f[12], 64)
	pages, err3 := strconv.ParseFloat(f[21], 64)
	if err1 != nil || err2 != nil || err3 != nil {
		return 0, 0, fmt.Errorf("/proc/%d/stat has an unknown format", pid)
	}
	return (user + system) * clockTick, pages * float64(os.Getpagesize()), nil
}
