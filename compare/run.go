package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/diskspace"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// Config is the description of a comparison.
type Config struct {
	Contestants []Contestant
	// Work's zero fields take defaults: the bundled key-value machine, 3 nodes, 10,000 keys
	// chosen uniformly, values of 256 bytes, writes only, 3 rounds of 5 s.
	Work Work
	// Loads are offered in this order; the default is 1 and 64 clients, and none on a layout. There, the places
	// of the leader are compared under the first, or else under 300 operations a second. Auto adds open
	// loops whose rate starts at AutoFrom and doubles until the engine cannot keep up.
	Loads []Offered
	Auto  bool
	// Faults are names from [FaultNames]. Each fault is injected under load.
	Faults []string
	// EqualTimeouts repeats the faults that cause an election, this time with the same
	// timeouts for all engines. Nothing is repeated if the engines' own timeouts are equal.
	EqualTimeouts bool
	// Recovery also measures how fast a restarted replica and a new replica catch up.
	Recovery bool
	// Explain records an [Explanation] of each engine, after all that is measured.
	Explain bool
	// Commands, if set, are the workload instead of puts and gets. Any state machine except
	// the bundled one needs Commands.
	Commands [][]byte
	// Queries are the reads beside Commands. Without them, Work.ReadPercent is ignored there.
	Queries [][]byte
	// Dir is the directory for the clusters' data, so it decides which disk is measured. ""
	// is the system's temporary directory.
	Dir string
	// Baseline, if set, is an older Result to compare with. Run returns an error at once if
	// the new Result could not be compared with it (see [Baseline]).
	Baseline *Result
	// Progress, if set, is called with the current step and with each result. It must not
	// block.
	Progress func(Progress)
	// Command, Version and Commit are copied into the Result.
	Command         []string
	Version, Commit string
}

// Progress is a report on a running comparison.
type Progress struct {
	// Done is the finished share of the comparison, from 0 to 1.
	Done float64
	// Text names the current step. If Found is true, Text is a new result instead.
	Text  string
	Found bool
}

// AutoFrom is the first rate of Config.Auto.
const AutoFrom = 1000

// autoSteps is the maximum number of rates that Config.Auto offers to an engine.
const autoSteps = 11

// Check validates a configuration. Its Contestants may still be missing.
func (c Config) Check() error {
	if len(c.Contestants) == 0 {
		c.Contestants = []Contestant{{}}
	}
	return c.fill()
}

func (c *Config) fill() (err error) {
	if len(c.Contestants) == 0 {
		return errors.New("nothing to compare: name an engine")
	}
	seen := map[string]bool{}
	for _, x := range c.Contestants {
		if seen[x.Name] {
			return fmt.Errorf("engine %s is named twice", x.Name)
		}
		seen[x.Name] = true
	}
	if len(c.Loads) == 0 && !c.Auto && len(c.Faults) == 0 && !c.Recovery && c.Work.Layout == nil {
		c.Loads = []Offered{{Clients: 1}, {Clients: 64}}
	}
	for _, o := range c.Loads {
		if (o.Clients > 0) == (o.Rate > 0) || o.Clients > clientsMax || o.Rate > rateMax {
			return fmt.Errorf("a load of %d clients and %g operations a second: expected 1 to %d clients, or a rate of up to %d", o.Clients, o.Rate, clientsMax, int(rateMax))
		}
	}
	if c.Work, err = c.Work.check(); err != nil {
		return err
	}
	c.Work = c.Work.withCommands(c.Commands, len(c.Queries) > 0)
	if err := c.checkConditions(); err != nil {
		return err
	}
	return c.checkFaults()
}

// roomBytes is the minimum free disk space: logs grow until a snapshot allows truncating them.
const roomBytes = 1 << 30

// busyMax is the share of the processors that other programs may use without a warning.
const busyMax = 0.1

// hostProblems returns the known reasons why measurements on this computer would mislead.
func hostProblems(h Host, w Work) []string {
	var out []string
	if h.Busy > busyMax {
		out = append(out, fmt.Sprintf("this machine is too busy to measure on: other programs use %s of its processors, so throughput is lower and varies more than usual", figure.Percent(h.Busy)))
	}
	if (h.Filesystem == "tmpfs" || h.Filesystem == "ramfs") && !w.modelsDisk() {
		out = append(out, "the nodes keep their data in memory ("+h.Filesystem+"), where a sync costs nothing: choose a disk")
	}
	return out
}

// Bounds of one load.
const (
	clientsMax = 16_384
	rateMax    = 10e6
)

// Run runs the comparison. An error means that there is no Result: the configuration is
// invalid, or ctx ended or an engine failed before anything was measured. If either happens
// later, the Result has everything that was measured, and Problems names the engine.
func Run(ctx context.Context, c Config) (*Result, error) {
	if err := c.fill(); err != nil {
		return nil, err
	}
	const prefix = "diarchy-compare-"
	dir, err := os.MkdirTemp(cmp.Or(c.Dir, shorttemp.Parents(prefix)[0]), prefix)
	if err != nil {
		return nil, fmt.Errorf("make a directory for the data: %w", err)
	}
	defer os.RemoveAll(dir)
	r := &run{Config: c, dir: dir, result: &Result{
		Format: Format, Started: time.Now(), Command: c.Command, Work: c.Work, Loads: []Load{},
	}}
	for _, x := range c.Contestants {
		if x.group != nil {
			x.Group = x.group(c.Work)
		}
		r.result.Engines = append(r.result.Engines, x.Engine)
	}
	r.total = c.takes()
	r.found("%s", c.announcement())
	r.doing("looking at this machine")
	if r.result.Host, err = describeHost(ctx, dir); err != nil {
		return nil, cmp.Or(r.endedEarly(ctx), err)
	}
	if free, _, known := diskspace.Of(dir); known && float64(free) < roomBytes {
		return nil, fmt.Errorf("%s has %s free, and nodes under load need at least %s: keep their data on another disk", filepath.Dir(dir), figure.Bytes(float64(free)), figure.Bytes(roomBytes))
	}
	r.result.Host.Version, r.result.Host.Commit = c.Version, c.Commit
	if c.Baseline != nil {
		if _, err := Baseline(c.Baseline, r.result); err != nil {
			return nil, err
		}
	}
	for _, text := range hostProblems(r.result.Host, r.Work) {
		r.problem("%s", text)
		r.found("Before you wait: %s.", text)
	}
	if err := r.turns(ctx); err != nil {
		return nil, err
	}
	r.powerCuts(ctx)
	if err := r.endedEarly(ctx); err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		r.problem("the comparison was interrupted: some rounds are missing")
	}
	r.explain(ctx)
	r.result.TookS = time.Since(r.result.Started).Seconds()
	r.result.Recommendation = new(Recommend(r.result))
	return r.result, nil
}

type run struct {
	Config
	dir    string
	result *Result
	// saturated maps an engine to the first rate that it could not keep up with.
	saturated map[string]float64
	// done and total are the predicted times of the finished steps and of all, for the progress line.
	done, total time.Duration
}

func (r *run) doing(format string, args ...any) { r.tell(false, format, args...) }
func (r *run) found(format string, args ...any) { r.tell(true, format, args...) }

func (r *run) tell(found bool, format string, args ...any) {
	if r.Progress != nil {
		r.Progress(Progress{float64(r.done) / float64(r.total), fmt.Sprintf(format, args...), found})
	}
}

func (r *run) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !slices.Contains(r.result.Problems, text) {
		r.result.Problems = append(r.result.Problems, text)
	}
}

// turns runs one engine at a time, in the order A B B A A B …. So if the computer becomes
// slower or faster during the comparison, this affects all engines alike.
func (r *run) turns(ctx context.Context) error {
	r.saturated = map[string]float64{}
	for turn := range r.Work.Repeats {
		order := slices.Clone(r.Contestants)
		if turn%2 == 1 {
			slices.Reverse(order)
		}
		for _, x := range order {
			if ctx.Err() != nil {
				return nil
			}
			began := r.done
			err := r.turn(ctx, x, turn)
			r.done = began + r.turnTakes(x)
			if err == nil || ctx.Err() != nil {
				continue
			}
			if !r.hasResults() {
				return fmt.Errorf("engine %s: %w", x.Name, err)
			}
			r.problem("engine %s, turn %d: %v", x.Name, turn+1, err)
			r.found("%s: turn %d failed: %v", x.Name, turn+1, err)
		}
	}
	return nil
}

func (r *run) hasResults() bool {
	return len(r.result.Loads)+len(r.result.Faults)+len(r.result.Recoveries)+len(r.result.Placements)+len(r.result.PowerCuts) > 0
}

// endedEarly returns an error if ctx has ended before there was anything to report.
func (r *run) endedEarly(ctx context.Context) error {
	if ctx.Err() == nil || r.hasResults() {
		return nil
	}
	return fmt.Errorf("interrupted before anything was measured: %w", ctx.Err())
}

// turn runs all batches of an engine, each on a new cluster.
func (r *run) turn(ctx context.Context, x Contestant, turn int) error {
	for _, b := range r.batches(x) {
		if err := r.withCluster(ctx, x, turn, b.work, func(s *stage) error { return r.batch(ctx, s, b) }); err != nil || ctx.Err() != nil {
			return err
		}
	}
	return nil
}

func (r *run) batch(ctx context.Context, s *stage, b batch) error {
	if b.loads {
		if err := r.placements(ctx, s); err != nil || ctx.Err() != nil {
			return err
		}
		if err := r.loads(ctx, s); err != nil || ctx.Err() != nil {
			return err
		}
	}
	suffix := ""
	if b.work.equalTimeouts {
		suffix = EqualTimeouts
	}
	if err := r.faults(ctx, s, b.trials, suffix); err != nil || ctx.Err() != nil || !b.recoveries {
		return err
	}
	return r.recoveries(ctx, s)
}

// stage is a running cluster with a client.
type stage struct {
	engine  string
	turn    int
	cluster Cluster
	sites   sited // the same cluster; nil without a layout
	client  Client
	keys    *keyspace
}

func (r *run) withCluster(ctx context.Context, x Contestant, turn int, w Work, f func(*stage) error) (err error) {
	r.doing("%s: starting", x.Name)
	dir := filepath.Join(r.dir, fmt.Sprintf("%d-%d", position(r.result, x.Name), turn)) // short, because a socket's path has a length limit
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	cluster, err := x.Start(ctx, dir, w)
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeWithin)
		defer cancel()
		err = errors.Join(err, cluster.Close(ctx))
	}()
	to, err := cluster.Client()
	if err != nil {
		return err
	}
	defer to.Close()
	s := &stage{engine: x.Name, turn: turn, cluster: cluster, client: to, keys: newKeyspace(r.Work, r.Commands, r.Queries...)}
	if w.Layout != nil {
		var ok bool
		if s.sites, ok = cluster.(sited); !ok {
			return errors.New("this cluster does not support a layout")
		}
	}
	if err := s.leadFrom(ctx, s.home()); err != nil {
		return err
	}
	if err := s.fillKeys(ctx); err != nil {
		return fmt.Errorf("write the keys that the workload reads: %w", err)
	}
	r.advance(w.startTakes())
	return f(s)
}

// closeWithin is how long the nodes of a cluster may take to close.
const closeWithin = 10 * time.Second
