// Command bench-service compares Diarchy with etcd as services: three processes of each on
// this machine, with their data on disk, and clients that use the network. Diarchy's state
// machine runs in plugin processes. 'make bench-service' builds both services and starts
// the comparison.
//
// The load is puts of 256 bytes on 10,000 keys, and linearizable reads of them. Each service has its
// default settings and its own Go client, which talks to the leader without TLS. watch.go has the
// loads that wait: watches and locks. The command in the directory far
// measures nodes that are far from each other.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// service is a running cluster with a client.
type service struct {
	name string
	store.Store
	pids []int // the servers; plugins are their children
	stop func()
	// waiter makes a further client, which talks to the leader. It is nil for what is no key-value service.
	waiter func() (store.Waiter, error)

	// group and addresses are set for a group of Diarchy.
	group     *client.Group
	addresses []string

	nextKey atomic.Int64 // counts the operations, so that short turns also use all keys
}

type options struct {
	diarchy, etcd  string
	engines, loads string
	clients        string
	followers      bool
	builtin        bool
	echo           bool
	rounds         int
	length         time.Duration
	dir            string
	spikes, rates  string
}

func main() {
	served.IfAsked()
	var o options
	flag.StringVar(&o.diarchy, "diarchy", "", "path of the program diarchy; to compare builds, several paths separated by commas")
	flag.StringVar(&o.etcd, "etcd", "", "path of the program etcd; if empty, the first of Diarchy's groups is the reference")
	flag.StringVar(&o.engines, "engines", "vsr,raft", "Diarchy's engines")
	flag.StringVar(&o.loads, "loads", "put,get", "loads: put (256 bytes each), get (linearizable reads), idle (puts beside idle watchers), fanout (a change for many watchers) and lock")
	flag.BoolVar(&o.builtin, "builtin", false, "run Diarchy's machine in the nodes, and not in plugins")
	flag.StringVar(&o.clients, "clients", "1,64,512", "numbers of clients")
	flag.BoolVar(&o.followers, "followers", false, "also measure clients that can reach only followers")
	flag.BoolVar(&o.echo, "echo", false, "also measure servers that only send back what they receive, directly and after asking two more processes")
	echoAddr := flag.String("serve-echo", "", "run such a server on the first of these addresses, and nothing else")
	limitAddr := flag.String("serve-limit", "", "run a limit server on the first of these addresses, and nothing else")
	followerAddr := flag.String("serve-limit-follower", "", "run a follower of a limit server on this address, and nothing else")
	flag.StringVar(&o.spikes, "spikes", "", "instead of -loads, spikes of -length on a slow state machine: 20ms*3 is three times as many commands of 20 ms as it can execute")
	flag.StringVar(&o.rates, "rates", "", "instead of -loads, puts that begin at these rates per second, answered or not, each for -length")
	flag.IntVar(&o.rounds, "rounds", 6, "rounds of each measurement")
	flag.DurationVar(&o.length, "length", time.Second, "how long each service is under load in a round")
	flag.StringVar(&o.dir, "dir", "", "directory for the data, on a disk; empty uses a temporary one")
	flag.Parse()
	if *echoAddr != "" {
		fmt.Fprintln(os.Stderr, "bench-service: echo:", serveEcho(strings.Split(*echoAddr, ",")))
		os.Exit(1)
	}
	if *limitAddr != "" {
		fmt.Fprintln(os.Stderr, "bench-service: limit:", serveLimit(strings.Split(*limitAddr, ","), o.dir))
		os.Exit(1)
	}
	if *followerAddr != "" {
		fmt.Fprintln(os.Stderr, "bench-service: follower:", serveLimitFollower(*followerAddr, o.dir))
		os.Exit(1)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "bench-service:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) (err error) {
	loads := strings.Split(o.loads, ",")
	counts, err := o.check(loads)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(o.dir, "bench-service-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	services, err := start(ctx, o, dir)
	for _, s := range services {
		defer s.stop()
	}
	if err != nil {
		return err
	}
	if o.spikes != "" {
		return measureSpikes(ctx, o, services)
	}
	for _, s := range services {
		if err := s.Fill(ctx, keys, func() []byte { return store.Value }); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	if o.rates != "" {
		return measureRates(ctx, o, services)
	}
	for _, load := range loads {
		for _, clients := range counts {
			if measure := waitingLoads[load]; measure != nil {
				err = measure(ctx, o, services, clients)
			} else {
				err = compare(ctx, o, services, load, clients)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// check returns the numbers of clients to measure, or an error if a flag is wrong.
func (o options) check(loads []string) (counts []int, err error) {
	for _, load := range loads {
		switch waits := waitingLoads[load] != nil; {
		case !waits && load != "put" && load != "get":
			return nil, fmt.Errorf("-loads: %q is none of put, get, idle, fanout and lock", load)
		case waits && (o.echo || o.followers):
			return nil, fmt.Errorf("-loads: %s goes with neither -echo nor -followers", load)
		}
	}
	for _, text := range strings.Split(o.clients, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("-clients: %q is not a positive number", text)
		}
		counts = append(counts, n)
	}
	if o.diarchy == "" || o.rounds < 1 || o.length <= 0 {
		return nil, errors.New("-diarchy must be set, and -rounds and -length must be positive")
	}
	return counts, nil
}

// start starts the services. On error it returns those that run.
func start(ctx context.Context, o options, dir string) (out []*service, err error) {
	if o.etcd != "" {
		s, err := startEtcd(ctx, o, dir)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	for i, binary := range strings.Split(o.diarchy, ",") {
		s, err := startDiarchy(ctx, o, binary, fmt.Sprintf("%s/diarchy%d", dir, i), i)
		if err != nil {
			return out, err
		}
		out = append(out, s...)
	}
	if o.echo {
		s, err := startEchoes(ctx, dir)
		if err != nil {
			return out, err
		}
		out = append(out, s...)
	}
	return out, nil
}

// turnMax is the longest time that a service is under load before the next one takes its turn. The
// speed of a shared computer changes within seconds, and all services must see the same changes.
const turnMax = 250 * time.Millisecond

// compare measures the services in short turns, in alternating order: A B B A.
func compare(ctx context.Context, o options, services []*service, load string, clients int) error {
	turns := int((o.length + turnMax - 1) / turnMax)
	rounds := make([][]round, len(services))
	for k := range rounds {
		rounds[k] = make([]round, o.rounds)
	}
	for i := range o.rounds * turns {
		for k := range services {
			if i%2 == 1 {
				k = len(services) - 1 - k
			}
			err := services[k].measure(ctx, load, clients, o.length/time.Duration(turns), &rounds[k][i/turns])
			if err != nil {
				return fmt.Errorf("%s: %w", services[k].name, err)
			}
		}
	}
	report(services, rounds, load, clients)
	return nil
}
