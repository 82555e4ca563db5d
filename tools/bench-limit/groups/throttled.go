package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// measureThrottled sends writes at a fixed rate, to each group in turn. A write's time counts from when it was due.
func (s *settings) measureThrottled(ctx context.Context, groups int) (string, error) {
	var blocks strings.Builder
	for g := range groups {
		fmt.Fprintf(&blocks, "group \"g%d\" {\n  engine = %q\n  machine = \"builtin:kv\"\n}\n", g, s.systems)
	}
	cluster, err := dev.NewCluster(dev.ClusterConfig{
		Binary: s.diarchy, Dir: s.dir, Nodes: nodes, Blocks: blocks.String(), AnyPorts: true, OwnTimeouts: true, Faults: true,
	})
	if err != nil {
		return "", err
	}
	defer cluster.Kill()
	if err := cluster.Start(ctx); err != nil {
		return "", err
	}
	c, err := client.New(client.Config{Addresses: cluster.ClientAddrs()})
	if err != nil {
		return "", err
	}
	defer c.Close()
	handles := make([]*client.Group, groups)
	err = inParallel(groups, func(g int) error {
		handles[g] = c.Group(fmt.Sprint("g", g))
		_, err := handles[g].Propose(ctx, command(g, 0))
		return err
	})
	for i := 0; i < nodes && err == nil; i++ {
		err = cluster.SetDisk(cluster.Nodes[i], dev.DiskFault{IOPS: s.iops})
	}
	if err != nil {
		return "", err
	}
	return s.sendAtRate(ctx, handles), ctx.Err()
}

func (s *settings) sendAtRate(ctx context.Context, handles []*client.Group) string {
	const timeout = 30 * time.Second
	every := time.Second / time.Duration(s.rate)
	took := make([]time.Duration, max(1, s.length/every))
	errs := make([]error, len(took))
	var all sync.WaitGroup
	began := time.Now()
	for i := range took {
		due := began.Add(time.Duration(i) * every)
		sleep(ctx, time.Until(due))
		all.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			_, errs[i] = handles[i%len(handles)].Propose(ctx, command(i%len(handles), i/len(handles)))
			took[i] = time.Since(due).Round(time.Millisecond)
		})
	}
	all.Wait()
	slices.Sort(took)
	failed := len(slices.DeleteFunc(errs, func(err error) bool { return err == nil }))
	return fmt.Sprintf("%d writes a second on %d IOPS: p50 %s, p99 %s, longest %s, %d failed",
		s.rate, s.iops, took[len(took)/2], took[len(took)*99/100], took[len(took)-1], failed)
}
