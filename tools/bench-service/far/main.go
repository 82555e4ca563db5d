//go:build linux

// Command far measures Diarchy and etcd as they are deployed: three or five processes with TLS and default
// settings, a delay between the nodes, and operations that arrive at random times. It prints
// Markdown tables that have each figure beside its goal. 'make bench-far' builds and starts it.
//
// It has only what 'diarchy compare' cannot measure: etcd at a distance, and what depends on the kernel's TCP.
// Each node has a network namespace of its own, and this program carries the packets between them.
// It needs no root if users may create namespaces and open /dev/net/tun.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A part measures some of the goals, and adds rows to its table.
type part struct {
	name, title string
	measure     func(b *bench, ctx context.Context, t *table) error
}

// atEachRTT makes a part from one that measures at one round trip. A failure at one does not end the others.
func atEachRTT(measure func(*bench, context.Context, time.Duration, *table) error) func(*bench, context.Context, *table) error {
	return func(b *bench, ctx context.Context, t *table) (failures error) {
		for _, rtt := range b.rtts {
			if ctx.Err() != nil {
				break
			}
			if err := measure(b, ctx, rtt, t); err != nil {
				failures = errors.Join(failures, fmt.Errorf("at %s: %w", rtt, err))
			}
		}
		return failures
	}
}

var parts = []part{
	{"writes", "Writes: p50, p99 in ms", atEachRTT((*bench).writes)},
	{"reads", "Linearizable reads: p50, p99 in ms", atEachRTT((*bench).reads)},
	{"regions", "Linearizable reads with 2+2+1 voters in three regions, and the leader in east: p50, p99 in ms", (*bench).regions},
	{"catchup", "A follower catches up: share of its link, and seconds from its start", atEachRTT((*bench).catchUp)},
	{"loss", "1 % of packets lost, and jitter: new views or terms, and p50, p99 of writes in ms", (*bench).loss},
	{"outages", "Outages: seconds until writes go on steadily, median and range", (*bench).outages},
}

// bench has the flags, and what all parts share.
type bench struct {
	kinds       []kind
	parts       []string
	rtts        []time.Duration
	loads       []load // empty: each part has its own
	rounds      int
	faults      []outage
	runs        int // of each fault
	mtu         int // of the clusters that are started next
	turn        time.Duration
	lossFor     time.Duration
	link        float64 // Mbit/s
	dir         string
	keep        bool
	secrets     secrets
	sync        time.Duration // how long a sync takes in dir
	late        lateness      // of the hubs that have ended
	held, goals int
}

func main() {
	b, err := parseFlags()
	if err == nil && os.Getenv(insideVariable) == "" {
		err = runInside()
	} else if err == nil {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		err = b.run(ctx)
		stop()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench-far:", err)
		os.Exit(1)
	}
}

func parseFlags() (*bench, error) {
	b := &bench{mtu: mtuMax}
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	diarchy := flag.String("diarchy", "", "path of the program diarchy; to compare builds, several paths separated by commas")
	etcd := flag.String("etcd", "", "path of the program etcd; if empty, etcd is left out")
	engines := flag.String("engines", "vsr,raft", "Diarchy's engines, each perhaps with options: vsr+pipeline=8+heartbeat=50ms")
	chosen := flag.String("parts", strings.Join(names[:len(names)-1], ","), "what to measure; outages must be asked for")
	faults := flag.String("faults", "kill,silent,forget,mtu,narrow", "the faults of the part outages")
	flag.IntVar(&b.runs, "runs", 5, "how often the part outages measures each fault")
	rtts := flag.String("rtt", "2ms,5ms,20ms,80ms", "round trips between nodes")
	loads := flag.String("loads", "", "instead of each part's own: put@300 is 300 writes a second at random times, get@25% a quarter of\n"+
		"the most reads that the system can take, put*64 is 64 clients that each wait for their answer")
	flag.IntVar(&b.rounds, "rounds", 2, "how many turns each system has under each load")
	flag.DurationVar(&b.turn, "turn", 500*time.Millisecond, "how long a turn is measured")
	flag.DurationVar(&b.lossFor, "loss-for", 10*time.Minute, "how long the part loss runs")
	flag.Float64Var(&b.link, "link", 100, "Mbit/s of the link over which a follower catches up")
	flag.StringVar(&b.dir, "dir", "/var/tmp", "directory for the data, on a disk")
	flag.BoolVar(&b.keep, "keep", false, "keep the nodes' logs and data")
	flag.Parse()
	if *diarchy == "" || b.rounds < 1 || b.runs < 1 || b.turn <= 0 || b.lossFor <= 0 || b.link <= 0 || flag.NArg() > 0 {
		return nil, errors.New("-diarchy must be set, -rounds, -runs, -turn, -loss-for and -link must be positive, and only flags may be given")
	}
	var errs [5]error
	b.kinds, errs[0] = kindsOf(*diarchy, *engines, *etcd)
	b.rtts, errs[1] = list("-rtt", *rtts, parseDuration)
	if *loads != "" {
		b.loads, errs[2] = list("-loads", *loads, parseLoad)
	}
	b.parts, errs[3] = list("-parts", *chosen, func(name string) (string, error) {
		if !slices.Contains(names, name) {
			return "", fmt.Errorf("%q is none of %s", name, strings.Join(names, ", "))
		}
		return name, nil
	})
	b.faults, errs[4] = list("-faults", *faults, parseOutage)
	return b, errors.Join(errs[:]...)
}

// list parses a flag whose values are separated by commas.
func list[T any](flag, text string, parse func(string) (T, error)) (out []T, err error) {
	for word := range strings.SplitSeq(text, ",") {
		v, err := parse(word)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", flag, err)
		}
		out = append(out, v)
	}
	return out, nil
}

func parseDuration(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err == nil && d < 0 {
		err = fmt.Errorf("%s is negative", text)
	}
	return d, err
}

func (b *bench) run(ctx context.Context) (err error) {
	syscall.CloseOnExec(favourFD)
	// A hub that wakes up must not wait for the clients' goroutines, and seldom for the collector.
	runtime.GOMAXPROCS(runtime.NumCPU() + 2)
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(384 << 20)
	if b.dir, err = filepath.Abs(b.dir); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(b.dir, "bench-far-"); err != nil {
		return err
	}
	if b.keep {
		fmt.Fprintln(os.Stderr, "logs and data are in", b.dir)
	} else {
		defer os.RemoveAll(b.dir)
	}
	if b.secrets, err = makeSecrets(ctx, b.kinds[0].program, b.dir); err != nil {
		return err
	}
	if b.sync, err = timeOfSync(b.dir); err != nil {
		return err
	}
	fmt.Printf("%d cores, TCP with %s. A sync takes %s ms.\n", runtime.NumCPU(), congestionControl(), ms(b.sync))
	var failures error
	for _, p := range parts {
		if slices.Contains(b.parts, p.name) && ctx.Err() == nil {
			failures = errors.Join(failures, b.runPart(ctx, p))
		}
	}
	fmt.Printf("\n%d of %d goals hold.\n", b.held, b.goals)
	return failures
}

// runPart prints a part's table, and how quiet the computer was.
func (b *bench) runPart(ctx context.Context, p part) (err error) {
	fmt.Printf("\n### %s\n\n", p.title)
	t, begin, before := &table{out: os.Stdout}, time.Now(), readProcessors()
	b.late = lateness{}
	if err = p.measure(b, ctx, t); err != nil {
		err = fmt.Errorf("%s: %w", p.name, err)
	}
	b.held, b.goals = b.held+t.held, b.goals+t.goals
	fmt.Printf("\n%.0f s, %.1f %% steal time. Half of the packets were at most %s ms late, 99 %% at most %s ms.\n",
		time.Since(begin).Seconds(), readProcessors().stolenSince(before), ms(b.late.at(0.5)), ms(b.late.at(0.99)))
	return err
}
