package suite

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/endurance"
	"github.com/diarchy/diarchy/internal/testkit/footprint"
)

// This file gathers what package endurance judges.

// A chronicle has the clock, the log and the history of a year. It is safe for concurrent use.
type chronicle struct {
	began time.Time
	out   io.Writer

	mu   sync.Mutex
	seen endurance.History // its lists are only appended to
}

func (c *chronicle) now() time.Duration { return time.Since(c.began) }

func (c *chronicle) since(begin time.Duration) endurance.Span {
	return endurance.Span{Begin: begin, End: c.now()}
}

func (c *chronicle) record(add func(*endurance.History)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	add(&c.seen)
}

func (c *chronicle) history() endurance.History {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen
}

// Write logs a line with the time of the nodes' logs, and that of the history.
func (c *chronicle) Write(line []byte) (int, error) {
	_, err := fmt.Fprintf(c.out, "%s %8v  %s", time.Now().Format("15:04:05.000"), c.now().Round(100*time.Millisecond), line)
	return len(line), err
}

// status is safe for concurrent use.
func (y *year) status() (h service.ClusterHealth, _ error) {
	out, stderr, err := y.execute("status", "-o", "json", "--timeout", "5s")
	if json.Unmarshal([]byte(out), &h) != nil || len(h.Nodes) == 0 { // a problem makes the exit code 1 too
		return h, fmt.Errorf("%v: %s%s", err, out, stderr)
	}
	return h, nil
}

func (y *year) group(name string) service.GroupSummary {
	h, err := y.status()
	check(y.t, err)
	i := slices.IndexFunc(h.Groups, func(g service.GroupSummary) bool { return g.Name == name })
	if i < 0 {
		y.t.Fatalf("status lacks the group %s", name)
	}
	return h.Groups[i]
}

// watchStatus probes for the rest of the year, and logs when the problems change.
func (y *year) watchStatus() {
	var last string
	y.t.Cleanup(every(3*time.Second, func(int) {
		begin := y.now()
		health, err := y.status()
		y.record(func(h *endurance.History) {
			h.Probes = append(h.Probes, endurance.Probe{Span: y.since(begin), Well: health.Well})
		})
		summary, details := fmt.Sprint("well: ", health.Well), ""
		if err != nil {
			summary, details = "no answer", indent(err.Error())
		}
		for _, p := range health.Problems {
			summary += fmt.Sprint(", ", p.Name, p.Groups)
			details += indent(p.Text)
		}
		if summary != last {
			y.log.Print("status: ", summary, details)
		}
		last = summary
	}))
}

// awaitRecovery waits for as long as the cluster may take. After half of that time, the operator follows the advice of status.
func (y *year) awaitRecovery(e endurance.Episode) {
	followAdvice := sync.OnceFunc(y.followAdvice)
	for e.End = y.now(); e.End < e.EventEnd+endurance.RecoverWithin+2*endurance.Calm; e.End = y.now() {
		if _, ok := y.history().Recovery(e); ok {
			return
		}
		if e.End > e.EventEnd+endurance.RecoverWithin/2 {
			followAdvice()
		}
		time.Sleep(time.Second / 4)
	}
}

// followAdvice ignores errors: they are logged, and what counts is whether the problem goes away.
func (y *year) followAdvice() {
	h, _ := y.status()
	for _, p := range h.Problems {
		if args, ok := strings.CutPrefix(p.Command, "diarchy "); ok && p.Severity != service.Note {
			y.log.Print("follow the advice for ", p.Name)
			_, _ = y.diarchy(strings.Fields(args)...)
		}
	}
}

// measure returns the usage of each client, of the backups, and of the node that takes the most. Plugins are added up
// over the cluster, because their number on a node depends on how many groups it leads.
func (y *year) measure() map[endurance.Gauge]float64 {
	const (
		groupMiB       = 100e6 / (1 << 20) // docs/operating/sizing.md
		cachesMiB      = 170               // the same page, for one replica; an hour does not fill them
		lightMiB       = 10                // the same page, for a small group, whose log grows throughout the hour
		fewMiB, fewFDs = 32, 32            // below these, one garbage collection or connection is more than the permitted growth
	)
	usage := map[endurance.Gauge]float64{}
	note := func(name string, allowance, value float64) {
		g := endurance.Gauge{Name: name, Allowance: allowance}
		usage[g] = max(usage[g], value)
	}
	noteProcesses := func(name string, allowedMiB float64, p footprint.Processes) {
		note(name+", MiB of memory", allowedMiB, p.MemoryMiB())
		note(name+", descriptors", fewFDs, p.Descriptors())
	}
	var allPlugins footprint.Processes
	health, _ := y.status() // a cluster that does not answer has been judged already
	for _, s := range y.servers {
		family := footprint.Family(s.PID())
		node, plugins, disk := family[:1], family[1:], footprint.DiskMiB(filepath.Join(y.dir, s.name))
		noteProcesses("node", cachesMiB+smallGroups*lightMiB, node)
		allPlugins = append(allPlugins, plugins...)
		ofSmallGroups := 0.0 // their allowances together would hide any growth of the rest
		for _, g := range health.Groups {
			if slices.Contains(y.traffic.small, g.Name) {
				own := footprint.DiskMiB(filepath.Join(y.dir, s.name, "groups", g.ID.String()))
				note("a small group's replica, MiB of disk", groupMiB, own)
				ofSmallGroups += own
			}
		}
		note("node without the small groups, MiB of disk", groupMiB*float64(len(loadedAndShop)), disk-ofSmallGroups)
		y.log.Printf("%s has %.0f MiB of memory, %.0f MiB of disk, %.0f descriptors and %d child processes with %.0f MiB",
			s.name, node.MemoryMiB(), disk, node.Descriptors(), len(plugins), plugins.MemoryMiB())
	}
	noteProcesses("all plugins", fewMiB, allPlugins)
	for _, u := range y.traffic.users() {
		noteProcesses(u.name, fewMiB, footprint.Family(u.cmd.Process.Pid))
	}
	if y.shop != nil {
		noteProcesses("shop's API", fewMiB, footprint.Family(y.shop.api.PID()))
		for _, p := range y.shop.consumers {
			noteProcesses("shop's consumer", fewMiB, footprint.Family(p.PID()))
		}
	}
	note("backups, MiB of disk", fewMiB, footprint.DiskMiB(y.dir+"/backups"))
	return usage
}

// checkBackup looks for times that cannot be restored. The final restore would miss them, because it needs only the newest range.
func (y *year) checkBackup() {
	out, stderr, err := y.execute("backup", "list", "backups")
	if err != nil {
		y.violated(fmt.Sprintf("list the backups: %v: %s", err, stderr))
	}
	for line := range strings.Lines(out) {
		if row := strings.Fields(line); slices.Contains(row, "gap") && slices.Contains(append(y.groups(), "shop"), row[0]) {
			y.violated("the continuous backup has a gap: " + line)
		}
	}
}

// auditAll needs the traffic and the buyers to be paused.
func (y *year) auditAll() {
	for _, group := range y.groups() {
		y.audit(group, group, y.now())
	}
	y.auditShop()
}

// audit checks that a group has the state which the original had at the given time.
func (y *year) audit(group, original string, at time.Duration) {
	executed := y.executions(group, isLedger(original))
	y.log.Printf("audit %s: %d commands", group, len(executed))
	for _, v := range y.history().Audit(original, at, executed) {
		y.violated(mark.Unsafe + group + ": " + v)
	}
}

// executions reads a whole group, and returns how often each key was written.
func (y *year) executions(group string, isSQL bool) map[string]int {
	const page = "10000"
	executed := map[string]int{}
	for last := ""; ; {
		args := []string{"kv", "list", "--group", group, "--after", last, "--limit", page}
		if isSQL {
			sql := "select key, count(*) from entries where key > '" + last + "' group by key order by key limit " + page
			args = []string{"group", "select", group, sql, "--tsv", "--limit", page}
		}
		out, stderr, err := y.execute(args...)
		if err != nil {
			y.t.Fatalf("read %s: %v: %s", group, err, stderr)
		}
		if !isSQL {
			_, out, _ = strings.Cut(out, "\n") // the heading
		}
		if out == "" {
			return executed
		}
		for line := range strings.Lines(out) {
			var times int
			_, err := fmt.Sscan(line, &last, &times)
			check(y.t, err)
			executed[last] = times
		}
	}
}
