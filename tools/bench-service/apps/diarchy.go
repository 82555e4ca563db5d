//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/cputime"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"golang.org/x/sync/errgroup"
)

const group = "stock"

// project returns the directory of a machine's project, which has a copy of Diarchy's package.
func (b *bench) project(ctx context.Context, machine string) (string, error) {
	if dir := b.projects[machine]; dir != "" {
		return dir, nil
	}
	dir := filepath.Join(b.dir, machine)
	if _, err := command(ctx, b.dir, b.diarchy, append([]string{"plugin", "new", machine}, machines[machine]...)...); err != nil {
		return "", err
	}
	if _, err := os.Stat(filepath.Join(dir, "package.json")); err == nil {
		if err := npmInstall(ctx, dir); err != nil {
			return "", err
		}
	}
	b.projects[machine] = dir
	return dir, nil
}

type program struct{ Path, SHA256 string }

func (b *bench) build(ctx context.Context, project string) (p program, err error) {
	if _, err := os.Stat(filepath.Join(project, "go.mod")); err == nil {
		p.Path = filepath.Join(project, "program")
		if _, err := command(ctx, project, "go", "build", "-trimpath", "-o", p.Path, "."); err != nil {
			return p, err
		}
		p.SHA256, err = filehash.SHA256(p.Path)
		return p, err
	}
	out, err := command(ctx, project, b.diarchy, "plugin", "build", ".", "--output", "json")
	if err != nil {
		return p, err
	}
	if err := json.Unmarshal([]byte(out), &p); err != nil {
		return p, fmt.Errorf("read what 'diarchy plugin build' has printed: %w", err)
	}
	return p, nil
}

// startDiarchy starts three nodes with one group, whose machine runs in plugins. All settings are the defaults.
func (b *bench) startDiarchy(ctx context.Context, machine string) (*store, error) {
	dir, err := b.project(ctx, machine)
	if err != nil {
		return nil, err
	}
	built, err := b.build(ctx, dir)
	if err != nil {
		return nil, err
	}
	blocks := dev.PluginBlock(machine, built.Path, built.SHA256, nil) +
		fmt.Sprintf("group %q {\n  engine = %q\n  machine = %q\n  replicas = 3\n}\n", group, b.engine, "plugin:"+machine)
	cl, err := dev.NewCluster(dev.ClusterConfig{Binary: b.diarchy, Dir: dir + "-nodes", Nodes: 3, Blocks: blocks, AnyPorts: true, OwnTimeouts: true})
	if err != nil {
		return nil, err
	}
	b.stops = append(b.stops, cl.Kill)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := cl.Start(ctx); err != nil {
		return nil, err
	}
	status, err := cl.AwaitGroup(ctx, group, dev.AllRunning(3))
	if err != nil {
		return nil, err
	}
	leader, err := cl.Leader(status)
	if err != nil {
		return nil, err
	}
	followers := slices.DeleteFunc(cl.ClientAddrs(), func(addr string) bool { return addr == leader.ClientAddr() })
	addresses := leader.ClientAddr() + "," + strings.Join(followers, ",")
	g, err := b.connect(addresses)
	return &store{args: []string{"diarchy", addresses, group}, sum: g.sum}, err
}

// A goClient does what the drivers in the other languages do, with JSON in both directions.
type goClient struct{ group *client.Group }

type order struct {
	Item  string `json:"item"`
	Count int    `json:"count,omitempty"`
}

func (b *bench) connect(addresses string) (goClient, error) {
	c, err := client.New(client.Config{Addresses: strings.Split(addresses, ",")})
	if err != nil {
		return goClient{}, err
	}
	b.stops = append(b.stops, func() { _ = c.Close() })
	return goClient{c.Group(group)}, nil
}

func (g goClient) add(ctx context.Context, item int) (int, error) {
	text, _ := json.Marshal(map[string]order{"add": {fmt.Sprint("item ", item), 1}})
	r, err := g.group.Propose(ctx, text)
	return countIn(r.Value, err)
}

func (g goClient) read(ctx context.Context, item int) (int, error) {
	text, _ := json.Marshal(map[string]order{"stock": {Item: fmt.Sprint("item ", item)}})
	a, err := g.group.Query(ctx, text, client.ReadOptions{})
	return countIn(a.Value, err)
}

func countIn(answer []byte, err error) (int, error) {
	var stock struct{ Count int }
	if err == nil {
		err = json.Unmarshal(answer, &stock)
	}
	return stock.Count, err
}

func (g goClient) sum(ctx context.Context) (int, error) { return sumOf(ctx, g.read) }

func sumOf(ctx context.Context, read func(ctx context.Context, item int) (int, error)) (sum int, err error) {
	for item := range items {
		count, err := read(ctx, item)
		if err != nil {
			return 0, err
		}
		sum += count
	}
	return sum, nil
}

// golang returns a driver that runs in this process, which does nothing else meanwhile.
func (b *bench) golang(_ context.Context, r row) (driver, error) {
	g, err := b.connect(b.stores[r.store].args[1])
	var next atomic.Int64
	return func(ctx context.Context, c cell, length time.Duration) (tally, error) {
		operate := g.add
		if c.load == "read" {
			operate = g.read
		}
		before, err := cputime.Used()
		first, begin := next.Load(), time.Now()
		callers, ctx := errgroup.WithContext(ctx)
		for range c.callers {
			callers.Go(func() (err error) {
				for err == nil && time.Since(begin) < length {
					_, err = operate(ctx, int(next.Add(1)%items))
				}
				return err
			})
		}
		failed := callers.Wait()
		elapsed := time.Since(begin)
		after, err2 := cputime.Used()
		return tally{int(next.Load() - first), elapsed.Seconds(), (after - before).Seconds()}, errors.Join(failed, err, err2)
	}, err
}
