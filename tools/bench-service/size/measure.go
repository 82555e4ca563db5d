//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"golang.org/x/sync/errgroup"
)

const (
	// snapshotEntries replaces the default, so that a snapshot is due soon after the state is filled.
	snapshotEntries = 2000
	writeEvery      = 50 * time.Millisecond
	patience        = time.Hour
)

// A row is one line of the table.
type row struct {
	waitOfThree, waitOfOne, restart, upgrade time.Duration
	memory, peak                             int64
}

// A group is filled.
type group struct {
	*client.Group
	cluster *dev.Cluster
	dir     string
}

func (b *bench) measure(ctx context.Context, blocks string, items int) (r row, err error) {
	blocks += fmt.Sprintf("snapshot { entries = %d }\n", snapshotEntries)
	if b.three {
		err = b.withGroup(ctx, blocks, 3, items, r.measureThree)
	}
	if b.one && err == nil {
		err = b.withGroup(ctx, blocks, 1, items, r.measureOne)
	}
	return r, err
}

func (b *bench) withGroup(ctx context.Context, blocks string, replicas, items int, measure func(context.Context, *group) error) error {
	dir, err := os.MkdirTemp(b.dir, "nodes-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	blocks += fmt.Sprintf("group \"stock\" {\n  engine = %q\n  machine = \"plugin:stock\"\n  replicas = %d\n}\n", b.engine, replicas)
	cl, err := dev.NewCluster(dev.ClusterConfig{Binary: b.diarchy, Dir: dir, Nodes: replicas, Blocks: blocks, AnyPorts: true, OwnTimeouts: true})
	if err != nil {
		return err
	}
	defer cl.Kill()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := cl.Start(ctx); err != nil {
		return err
	}
	c, err := client.New(client.Config{Addresses: cl.ClientAddrs()})
	if err != nil {
		return err
	}
	defer c.Close()
	g := &group{c.Group("stock"), cl, dir}
	for start := 0; start < items; start += itemsOfFill {
		if _, err := g.Propose(ctx, fmt.Appendf(nil, `{"fill":{"start":%d}}`, start)); err != nil {
			return err
		}
	}
	if _, err := cl.AwaitGroup(ctx, "stock", dev.AllRunning(replicas)); err != nil {
		return err
	}
	return measure(ctx, g)
}

func (g *group) write(ctx context.Context) error {
	_, err := g.Propose(ctx, []byte(`{"add":{"item":"a","count":1}}`))
	return err
}

// longestWrite writes while a task runs. The client retries, so a change of the leader counts as a wait.
func (g *group) longestWrite(ctx context.Context, hurried int, task func(context.Context) error) (longest time.Duration, _ error) {
	both, ctx := errgroup.WithContext(ctx)
	running, end := context.WithCancel(ctx)
	both.Go(func() error { defer end(); return task(ctx) })
	both.Go(func() error {
		for ; running.Err() == nil; hurried-- {
			began := time.Now()
			if err := g.write(ctx); err != nil {
				return err
			}
			if longest = max(longest, time.Since(began)); hurried <= 0 {
				notify.Sleep(running, writeEvery)
			}
		}
		return nil
	})
	err := both.Wait()
	return longest, err
}

func (g *group) awaitSnapshots(ctx context.Context) error {
	return g.awaitAll(ctx, func(r *pb.ReplicaStatus) bool { return r.GetSnapshot() > 0 })
}

func (g *group) awaitAll(ctx context.Context, isDone func(*pb.ReplicaStatus) bool) error {
	for notify.Sleep(ctx, 4*writeEvery) {
		s, err := g.Status(ctx)
		if err == nil && !slices.ContainsFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool { return !isDone(r) }) {
			return nil
		}
	}
	return ctx.Err()
}

func (g *group) awaitSnapshotsAndBackUp(ctx context.Context) error {
	err := g.awaitSnapshots(ctx)
	if err == nil {
		_, err = g.SaveSnapshot(ctx, io.Discard)
	}
	return err
}

func (r *row) measureThree(ctx context.Context, g *group) (err error) {
	r.waitOfThree, err = g.longestWrite(ctx, snapshotEntries, g.awaitSnapshotsAndBackUp)
	return err
}

// measureOne has the figures that several replicas would falsify, because they share this computer's processors.
func (r *row) measureOne(ctx context.Context, g *group) (err error) {
	node := g.cluster.Nodes[0]
	pid, err := node.PluginPID(ctx, "stock", "stock")
	if err != nil {
		return err
	}
	if r.memory, err = memoryOf(pid, "VmRSS"); err != nil {
		return err
	}
	if r.waitOfOne, err = g.longestWrite(ctx, snapshotEntries, g.awaitSnapshots); err != nil {
		return err
	}
	if r.peak, err = memoryOf(pid, "VmHWM"); err != nil {
		return err
	}

	if r.restart, err = g.restart(ctx); err != nil {
		return err
	}
	r.upgrade, err = g.longestWrite(ctx, 0, func(ctx context.Context) error {
		_, err := g.Upgrade(ctx, "plugin:stock@2")
		return err
	})
	return err
}

// restart kills the first node, and returns the time until it is ready and a write has succeeded.
func (g *group) restart(ctx context.Context) (time.Duration, error) {
	node := g.cluster.Nodes[0]
	node.Process().Kill()
	began := time.Now()
	if err := node.Start(); err != nil {
		return 0, err
	}
	err := errors.Join(node.WaitReady(ctx), g.write(ctx))
	return time.Since(began), err
}

// memoryOf returns a line of a process's status, in bytes.
func memoryOf(pid int, line string) (bytes int64, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err == nil {
		_, after, _ := strings.Cut(string(status), line+":")
		_, err = fmt.Sscan(after, &bytes)
	}
	return bytes << 10, err
}
