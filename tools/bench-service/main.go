// Command bench-service compares Diarchy with etcd as services: three processes of each on
// this machine, with their data on disk, and clients that use the network. Diarchy's state
// machine runs in plugin processes. 'make bench-service' builds both services and starts
// the comparison.
//
// The load is puts of 256 bytes on 10,000 keys, and linearizable reads of them. Each service has its
// default settings and its own Go client, which talks to the leader without TLS. With -rtt, the nodes
// are far from each other, and the client is still beside the leader.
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
)

// service is a running cluster with a client.
type service struct {
	name string
	put  func(ctx context.Context, key string, value []byte) error
	get  func(ctx context.Context, key string) error // linearizable
	pids []int                                       // the servers; plugins are their children
	stop func()

	nextKey atomic.Int64 // counts the operations, so that short turns also use all keys
}

type options struct {
	diarchy, etcd  string
	engines, loads string
	clients        string
	rate           int
	rtt            time.Duration
	followers      bool
	echo           bool
	rounds         int
	length         time.Duration
	dir            string
}

func main() {
	var o options
	flag.StringVar(&o.diarchy, "diarchy", "", "path of the program diarchy; to compare builds, several paths separated by commas")
	flag.StringVar(&o.etcd, "etcd", "", "path of the program etcd; if empty, the first of Diarchy's groups is the reference")
	flag.StringVar(&o.engines, "engines", "vsr,raft", "Diarchy's engines")
	flag.StringVar(&o.loads, "loads", "put,get", "loads: put (256 bytes each) and get (linearizable reads)")
	flag.StringVar(&o.clients, "clients", "1,64,512", "numbers of clients")
	flag.IntVar(&o.rate, "rate", 0, "instead of -clients: so many operations a second begin at random times, however long others take")
	flag.DurationVar(&o.rtt, "rtt", 0, "add this time to each round trip between nodes")
	flag.BoolVar(&o.followers, "followers", false, "also measure clients that can reach only followers")
	flag.BoolVar(&o.echo, "echo", false, "also measure servers that only send back what they receive, directly and after asking two more processes")
	echoAddr := flag.String("serve-echo", "", "run such a server on the first of these addresses, and nothing else")
	limitAddr := flag.String("serve-limit", "", "run a limit server on the first of these addresses, and nothing else")
	followerAddr := flag.String("serve-limit-follower", "", "run a follower of a limit server on this address, and nothing else")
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
	paces, err := o.check(loads)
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
	for _, s := range services {
		if err := s.fill(ctx); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	for _, load := range loads {
		for _, p := range paces {
			if err := compare(ctx, o, services, load, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// check returns the paces to measure, or an error if a flag is wrong.
func (o options) check(loads []string) (paces []pace, err error) {
	for _, load := range loads {
		if load != "put" && load != "get" {
			return nil, fmt.Errorf("-loads: %q is neither put nor get", load)
		}
	}
	for _, text := range strings.Split(o.clients, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("-clients: %q is not a positive number", text)
		}
		paces = append(paces, pace{clients: n})
	}
	if o.diarchy == "" || o.rounds < 1 || o.length <= 0 {
		return nil, errors.New("-diarchy must be set, and -rounds and -length must be positive")
	}
	if o.rate < 0 || o.rtt < 0 || o.rtt > 0 && o.echo {
		return nil, errors.New("-rate and -rtt must not be negative, and the servers of -echo have no -rtt")
	}
	if o.rate > 0 {
		return []pace{{rate: o.rate}}, nil
	}
	return paces, nil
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
func compare(ctx context.Context, o options, services []*service, load string, p pace) error {
	turn := max(turnMax, 50*o.rtt) // a turn begins with empty queues, which must be a small part of it
	turns := int((o.length + turn - 1) / turn)
	rounds := make([][]round, len(services))
	for k := range rounds {
		rounds[k] = make([]round, o.rounds)
	}
	for i := range o.rounds * turns {
		for k := range services {
			if i%2 == 1 {
				k = len(services) - 1 - k
			}
			err := services[k].measure(ctx, load, p, o.length/time.Duration(turns), &rounds[k][i/turns])
			if err != nil {
				return fmt.Errorf("%s: %w", services[k].name, err)
			}
		}
	}
	report(services, rounds, load, p)
	return nil
}
