// Package command is the command line for comparisons. `diarchy compare` uses it, and so
// can any program with engines of its own: see [Main].
//
// Audience: authors of engines.
package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/compare/internal/report"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
	"github.com/spf13/pflag"
)

// UsageError is a malformed command line.
type UsageError struct{ Message string }

func (e *UsageError) Error() string { return e.Message }

func usagef(format string, args ...any) error { return &UsageError{fmt.Sprintf(format, args...)} }

// Flags holds the command line's flags and the comparison that they describe.
type Flags struct {
	// Config is set by Fill, except for Contestants, which the program sets.
	compare.Config
	// Engines are the names given in --engines.
	Engines []string
	// JSON prints the result as JSON instead of tables.
	JSON bool

	set           *pflag.FlagSet
	rates         []string
	clients       []int
	round         time.Duration
	ownTimeouts   bool
	out, baseline string
	layout        layoutFlags
}

// Add defines the flags. By default, --engines has all the given names.
func (f *Flags) Add(fs *pflag.FlagSet, engines []string) {
	w := &f.Work
	f.set = fs
	fs.StringSliceVar(&f.Engines, "engines", engines, "engines to compare, with options: NAME:KEY=VALUE+KEY=VALUE")
	fs.IntVar(&w.Nodes, "nodes", 3, "number of nodes of each engine")
	fs.IntSliceVar(&f.clients, "clients", nil, "closed loop: number of clients that each wait for their results (default 1,64 without --rate)")
	fs.StringSliceVar(&f.rates, "rate", nil, "open loop: operations a second, or auto to double the rate until an engine cannot keep up")
	w.SizeBytes = 256
	fs.Var(bytesize.Flag[int]{To: &w.SizeBytes}, "size", "size of a value, in bytes or such as 4KiB")
	fs.Float64Var(&w.ReadPercent, "reads", 0, "percentage of operations that are reads")
	fs.StringVar(&w.ReadLevel, "consistency", "linearizable", "consistency of the reads: linearizable, leader, stale")
	fs.IntVar(&w.Keys, "keys", 10_000, "number of keys")
	fs.StringVar(&w.Distribution, "distribution", compare.Uniform, "how keys are chosen: "+strings.Join(compare.Distributions(), ", "))
	fs.StringVar(&w.Mix, "mix", "", "use a YCSB workload, a to f, instead of --reads and --distribution")
	addConditions(fs, w, &f.layout)
	fs.DurationVar(&f.round, "duration", 5*time.Second, "length of one round")
	fs.IntVar(&w.Repeats, "repeat", 3, "number of rounds of each load; use 3 or more for useful results")
	fs.StringSliceVar(&f.Faults, "fault", nil, "also inject these faults under load: "+strings.Join(compare.FaultNames(), ", "))
	fs.BoolVar(&f.ownTimeouts, "own-timeouts", false, "inject faults only with each engine's own timeouts, not again with equal ones")
	fs.StringVar(&f.out, "out", "", "write report.html, report.json, diagrams and histograms to this directory")
	fs.StringVar(&f.baseline, "baseline", "", "show the changes since an older comparison, given by its report.json")
	fs.StringVar(&f.Dir, "data-dir", "", "directory for the nodes' data, which decides the disk that is measured (default: the system's temporary directory)")
}

// Fill sets the configuration from the flags. It returns an error for invalid flags before
// anything is started.
func (f *Flags) Fill() (err error) {
	if f.Work.Mix != "" && (f.set.Changed("reads") || f.set.Changed("distribution")) {
		return usagef("--mix sets the reads and the keys' distribution: leave --reads and --distribution out")
	}
	if w := f.Work; min(w.Nodes, w.SizeBytes, w.Keys, w.Repeats) < 1 {
		return usagef("--nodes, --size, --keys and --repeat: expected 1 or more")
	}
	if f.round <= 0 {
		return usagef("--duration %s: expected more than 0, such as 5s", f.round)
	}
	if err := f.fillLayout(); err != nil {
		return err
	}
	f.Work.RoundS, f.EqualTimeouts = f.round.Seconds(), !f.ownTimeouts
	for _, n := range f.clients {
		f.Loads = append(f.Loads, compare.Offered{Clients: n})
	}
	for _, text := range f.rates {
		if text == "auto" {
			f.Auto = true
			continue
		}
		rate, err := strconv.ParseFloat(text, 64)
		if err != nil || rate <= 0 {
			return usagef("--rate %q: expected operations a second, or auto", text)
		}
		f.Loads = append(f.Loads, compare.Offered{Rate: rate})
	}
	if len(f.Loads) == 0 && !f.Auto && f.Work.Layout == nil {
		f.Loads = []compare.Offered{{Clients: 1}, {Clients: 64}}
	}
	if f.baseline != "" {
		if f.Baseline, err = compare.Read(f.baseline); err != nil {
			return usagef("--baseline: %v", err)
		}
	}
	if f.out != "" {
		f.Explain = true
		if err := writable(f.out); err != nil {
			return fmt.Errorf("--out: %w", err)
		}
	}
	if err := f.Check(); err != nil {
		return usagef("%v", err)
	}
	return nil
}

// writable creates a directory and checks that it is writable, before a comparison that may
// take hours.
func writable(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	probe, err := os.CreateTemp(dir, ".probe")
	if err != nil {
		return err
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// ErrBroken means that an engine lost writes or gave wrong answers. The result has been
// printed.
var ErrBroken = errors.New("an engine broke a promise")

// Run runs the comparison. It prints the result to the first writer and progress messages to the
// second, and writes the files of --out. live is true if the second writer is a terminal.
func (f *Flags) Run(ctx context.Context, out, status io.Writer, live bool) error {
	if err := f.Check(); err != nil { // now with the contestants
		return usagef("%v", err)
	}
	p := &printer{out: status, live: live}
	f.Progress = p.progress
	r, err := compare.Run(ctx, f.Config)
	p.clear()
	if err != nil {
		return err
	}
	if f.JSON {
		e := json.NewEncoder(out)
		e.SetIndent("", "  ")
		e.SetEscapeHTML(false)
		err = e.Encode(r)
	} else {
		err = compare.Table(out, r, f.Baseline)
	}
	if f.out != "" { // also if the terminal or the pipe is gone
		if err := errors.Join(compare.Write(f.out, r), report.Write(f.out, r, f.Baseline)); err != nil {
			return fmt.Errorf("--out: %w", err)
		}
		fmt.Fprintf(status, "\nReport with charts: %s\n", filepath.Join(f.out, report.File))
	}
	if err == nil && len(compare.Wrong(r)) > 0 {
		return ErrBroken
	}
	return err
}

// printer prints progress. On a terminal, the current step is a line that is overwritten.
type printer struct {
	out     io.Writer
	live    bool
	showing bool
}

func (p *printer) progress(now compare.Progress) {
	p.clear()
	switch {
	case now.Found:
		fmt.Fprintf(p.out, "%3.0f %%  %s\n", now.Done*100, now.Text)
	case p.live:
		fmt.Fprintf(p.out, "%3.0f %%  %s …", now.Done*100, now.Text)
		p.showing = true
	}
}

func (p *printer) clear() {
	if p.showing {
		fmt.Fprint(p.out, "\r\x1b[K")
		p.showing = false
	}
}
