package cli

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/compare/command"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/spf13/cobra"
)

const compareLong = `Run the same workload on several consensus engines on this computer and compare them:
throughput, latency, cost, the downtime after a fault, and lost writes. The
engines take turns in alternating order (A B B A), so that noise affects all of them.

Each engine runs as in production: three node processes, real sockets, and every write
synced to disk by a majority. After every round the clients' history is checked for
lost or wrong results. --fault power-cut also tests that writes are really durable.
With --out, the report draws each engine's messages for a write, a read and a failover.

--rtt, --loss, --sync, --iops and --tls put the nodes on a model of your network and disks,
without root. The report then shows latency against the least that is possible there.
--sites gives your own layout, and --client-sites each site's share of your load. The report
says where to put the leader, how many voters to use, and what the loss of each site costs.

An engine can have variants (raft:stock, raft:wal, raft:boltdb, raft:packed=false, vsr:disk,
vsr:memory) and options of its group, joined by +: raft:boltdb+heartbeat=200ms+election=200ms.
raft:stock is hashicorp/raft with its own defaults and raft-boltdb, behind Diarchy's adapters.

Ctrl-C stops the comparison and reports the finished rounds; a second Ctrl-C stops at once.
docs/engines/comparing.md explains how to compare fairly and how to read the result.`

const compareExamples = `  diarchy compare
  diarchy compare --engines raft,vsr --clients 1,64,512 --fault kill-leader --out report
  diarchy compare --rate auto --reads 50 --out report
  diarchy compare --rtt 20ms --loss 0.1% --sync 1ms --tls --rate 300 --arrivals random
  diarchy compare --sites east=2,west=2,small=1 --rtt east-west=12ms,east-small=40ms,west-small=35ms --fault lose-site
  diarchy compare --sites east=1,west=1,eu=1 --rtt 60ms,west-eu=140ms --client-sites east=70%,west,eu --rate 500 --reads 90
  diarchy compare --engines vsr --machine plugin:./orders --baseline before/report.json`

// compareFlags has the flags that all comparison programs share, and those that only
// 'diarchy compare' has.
type compareFlags struct {
	command.Flags
	etcd      []string
	inProcess bool
	machine   string
	files     []string
	corpus    string
}

func compareCommand(io stdio) *cobra.Command {
	f := &compareFlags{}
	cmd := &cobra.Command{
		Use: "compare", Short: "Compare consensus engines under the same load and faults", Long: compareLong, Example: compareExamples,
		Args: exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := runCompare(cmd, io, f)
			var usage *command.UsageError
			switch {
			case errors.As(err, &usage):
				return &usageError{usage.Message}
			case errors.Is(err, command.ErrBroken):
				return &silent{err}
			}
			return err
		},
	}
	fs := cmd.Flags()
	f.Add(fs, engineNames())
	f.AddLayout(fs)
	fs.Lookup("engines").Usage = "engines to compare, with variants such as raft:boltdb and vsr:memory"
	fs.StringSliceVar(&f.etcd, "etcd", nil, "also compare a running etcd: host:port of all its members, without TLS")
	fs.StringVar(&f.machine, "machine", "builtin:kv", "state machine: "+strings.Join(builtinNames(), ", ")+
		", plugin:kv (builtin:kv in its own process), or plugin:PATH for your own")
	fs.StringSliceVar(&f.files, "plugin-files", nil, "other files that an interpreted plugin reads, relative to its directory")
	fs.StringVar(&f.corpus, "corpus", "", "file of commands for your own state machine, one a line, in place of its examples")
	fs.BoolVar(&f.Recovery, "recovery", false, "also measure how fast a restarted replica and a new replica catch up")
	fs.BoolVar(&f.inProcess, "in-process", false, "run all nodes in this process: a quick look, without the cost of each engine")
	complete(cmd, "engines", engineNames()...)
	complete(cmd, "machine", append(builtinNames(), "plugin:kv")...)
	complete(cmd, "fault", compare.FaultNames()...)
	complete(cmd, "distribution", compare.Distributions()...)
	complete(cmd, "arrivals", compare.Steady, compare.Random)
	complete(cmd, "consistency", "linearizable", "leader", "stale")
	return cmd
}

func runCompare(cmd *cobra.Command, io stdio, f *compareFlags) error {
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program's file: %w", err)
	}
	ctx, stop := command.Interruptible(cmd.Context())
	defer stop()
	if f.Recovery && f.inProcess {
		return usagef("--recovery restarts node processes: leave --in-process out")
	}
	sites := cmd.Flags().Changed("sites")
	if sites && f.inProcess {
		return usagef("--sites needs node processes: leave --in-process out")
	}
	if len(f.etcd) > 0 && (sites || f.Work.Modelled() || f.Work.TLS) {
		return usagef("--sites, --rtt, --loss, --sync, --iops and --tls do not reach a running etcd, so the comparison would be unfair: leave them or --etcd out")
	}
	f.Work.Processes = !f.inProcess
	if err := f.Fill(); err != nil {
		return err
	}
	home, err := shorttemp.Mkdir("dc-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(home)
	m, err := comparedMachine(ctx, io.err, f, exe, home)
	if err != nil {
		return err
	}
	f.Work.Machine, f.Commands, f.Queries = m.name, m.commands, m.queries
	if len(m.commands) > 0 && len(m.queries) == 0 && cmd.Flags().Changed("reads") {
		fmt.Fprintf(io.err, "--reads is ignored: %s has no example queries\n", m.name)
	}
	for _, name := range []string{"size", "keys", "distribution", "mix"} {
		if len(m.commands) > 0 && cmd.Flags().Changed(name) {
			fmt.Fprintf(io.err, "--%s is ignored: %s gets its own example commands\n", name, m.name)
		}
	}
	if f.Contestants, err = f.contestants(ctx, exe, m); err != nil {
		return err
	}
	v := thisVersion()
	f.Command, f.Version, f.Commit = append([]string{"diarchy"}, os.Args[1:]...), v.Version, v.Commit
	f.JSON = jsonOutput(cmd)
	return f.Run(ctx, cmd.OutOrStdout(), display.Raw(io.err), isTerminal(io.err))
}
