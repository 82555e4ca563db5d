package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"text/tabwriter"

	"github.com/diarchy/diarchy/internal/lab/vsrsim"
	"github.com/diarchy/diarchy/internal/lab/vsrsim/diagram"
	"github.com/spf13/cobra"
)

const simLong = `Run a whole cluster of the Viewstamped Replication engine in a simulator.

The simulator runs replicas and clients on a simulated network and simulated disks, injects
random faults, and checks every message that a replica sends. At the end it stops the faults
for a quorum, which must then make progress. The seed and the lane determine the whole run:
the same seed gives the same run, byte for byte. A lane is a set of faults; 'swarm' picks
from all of them.

The exit code is 1 if a run failed.`

type simFlags struct {
	seed, seeds uint64
	lane, svg   string
	done        string
	workers     int
	verbose     bool
	heartbeats  bool
	from, to    uint64
}

func simCommand(stdio) *cobra.Command {
	f := &simFlags{}
	cmd := &cobra.Command{
		Use: "sim", Short: "Simulate a cluster of the Viewstamped Replication engine", Long: simLong, Args: exactly(),
		Example: "  diarchy sim --seed 7\n  diarchy sim --seed 7 -v\n  diarchy sim --seed 1 --svg one.svg\n  diarchy sim --seeds 1000 --lane all",
		RunE:    func(cmd *cobra.Command, _ []string) error { return runSim(cmd, f) },
	}
	names := make([]string, 0, len(vsrsim.Lanes())+1)
	for _, l := range vsrsim.Lanes() {
		names = append(names, string(l))
	}
	fs := cmd.Flags()
	fs.Uint64Var(&f.seed, "seed", 1, "the seed, or the first one")
	fs.Uint64Var(&f.seeds, "seeds", 1, "number of seeds to run, for each lane")
	fs.StringVar(&f.lane, "lane", "swarm", "set of faults: "+strings.Join(names, ", ")+", or all")
	fs.BoolVarP(&f.verbose, "verbose", "v", false, "print every event of the run")
	fs.StringVar(&f.svg, "svg", "", "write a space-time diagram of the run to this file")
	fs.Uint64Var(&f.from, "from", 0, "first tick of the diagram")
	fs.Uint64Var(&f.to, "to", 0, "last tick of the diagram; 0 shows the part around the first view change")
	fs.BoolVar(&f.heartbeats, "heartbeats", false, "show heartbeats in the diagram")
	fs.StringVar(&f.done, "done", "", "file that lists finished seeds: they are skipped, and new ones are added")
	fs.IntVar(&f.workers, "workers", runtime.GOMAXPROCS(0), "number of runs in parallel")
	fs.Lookup("workers").DefValue = "one per CPU" // the same help on every host
	complete(cmd, "lane", append(names, "all")...)
	return cmd
}

func runSim(cmd *cobra.Command, f *simFlags) error {
	lanes := vsrsim.Lanes()
	if f.lane != "all" {
		lanes = []vsrsim.Lane{vsrsim.Lane(f.lane)}
		if !lanes[0].Known() {
			return usagef("there is no lane %q: expected one of %v, or all", f.lane, vsrsim.Lanes())
		}
	}
	switch {
	case f.seeds == 0 || f.workers < 1:
		return usagef("--seeds and --workers must be at least 1")
	case f.to != 0 && f.to <= f.from:
		return usagef("--to must be after --from")
	case f.seeds > 1 || len(lanes) > 1 || f.done != "":
		if f.svg != "" || f.verbose {
			return usagef("--svg and --verbose show one run: give one seed and one lane")
		}
		return simMany(cmd, lanes, f)
	}
	return simOne(cmd, lanes[0], f)
}

// simOne runs one seed and prints its result.
func simOne(cmd *cobra.Command, lane vsrsim.Lane, f *simFlags) error {
	out := cmd.OutOrStdout()
	o := vsrsim.Draw(f.seed, lane)
	if !jsonOutput(cmd) {
		fmt.Fprintf(out, "seed %d, lane %s\n\n", f.seed, lane)
		columns(out, strings.Split(o.Table(), "\n"))
	}
	var events []vsrsim.Event
	res := vsrsim.RunWith(f.seed, lane, o, func(e *vsrsim.Event) {
		if f.svg != "" {
			events = append(events, *e)
		}
		if f.verbose {
			fmt.Fprintln(out, e)
		}
	})
	if f.svg != "" {
		if err := drawSim(events, lane, f); err != nil {
			return err
		}
	}
	if jsonOutput(cmd) {
		printJSON(out, res)
	} else {
		fmt.Fprintln(out)
		columns(out, strings.Fields(res.Counters.String()))
		fmt.Fprintf(out, "\n%d events in %d ticks, hash %016x\n", res.Events, res.Ticks, res.Hash)
		if f.svg != "" {
			fmt.Fprintf(out, "picture: %s\n", f.svg)
		}
	}
	if res.Failure != nil {
		return fmt.Errorf("seed %d, lane %s: %w", f.seed, lane, res.Failure)
	}
	if !jsonOutput(cmd) {
		fmt.Fprintln(out, "all checks held, and the healed core got on")
	}
	return nil
}

// simMany runs many seeds in parallel and prints progress and failures.
func simMany(cmd *cobra.Command, lanes []vsrsim.Lane, f *simFlags) error {
	progress := cmd.OutOrStdout()
	if jsonOutput(cmd) {
		progress = io.Discard
	}
	report, err := vsrsim.Soak(lanes, f.seed, f.seeds, f.workers, f.done, progress)
	if err != nil {
		return err
	}
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), report)
	}
	if n := len(report.Failures); n > 0 {
		first := report.Failures[0]
		return fmt.Errorf("%d of %d runs failed; reproduce one with 'diarchy sim --lane %s --seed %d -v'", n, report.Runs, first.Lane, first.Seed)
	}
	return nil
}

func drawSim(events []vsrsim.Event, lane vsrsim.Lane, f *simFlags) error {
	file, err := os.Create(f.svg)
	if err != nil {
		return err
	}
	err = diagram.Write(file, events, diagram.Options{
		From: f.from, To: f.to, Heartbeats: f.heartbeats, Title: fmt.Sprintf("seed %d, lane %s", f.seed, lane),
	})
	return cmp.Or(err, file.Close())
}

// columns prints name=value pairs in four columns.
func columns(w io.Writer, pairs []string) {
	const across = 4
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	for i, p := range pairs {
		name, value, _ := strings.Cut(p, "=")
		end := "\t"
		if i%across == across-1 || i == len(pairs)-1 {
			end = "\n"
		}
		fmt.Fprintf(t, "%s\t%s%s", name, value, end)
	}
	_ = t.Flush() // there is nowhere left to report a write error
}
