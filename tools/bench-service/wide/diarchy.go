//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

const group = "kv"

type diarchyCluster struct {
	*bench
	nodes  *dev.Cluster
	client *client.Client // nil unless it runs
}

func (b *bench) newDiarchy(dir, engine string) (cluster, error) {
	return b.newNodes(dir, fmt.Sprintf("group %q {\n  engine = %q\n  machine = \"builtin:kv\"\n  replicas = 3\n}\n", group, engine))
}

func (b *bench) newNodes(dir, blocks string) (*diarchyCluster, error) {
	nodes, err := dev.NewCluster(dev.ClusterConfig{Binary: b.diarchy, Dir: dir, Nodes: 3, AnyPorts: true, OwnTimeouts: true, GossipTiming: "lan", Blocks: blocks})
	return &diarchyCluster{bench: b, nodes: nodes}, err
}

func (c *diarchyCluster) start(context.Context) (_ access, err error) {
	for _, n := range c.nodes.Nodes {
		if err := n.Start(); err != nil {
			return access{}, err
		}
	}
	if c.client, err = client.New(client.Config{Addresses: c.nodes.ClientAddrs()}); err != nil {
		return access{}, err
	}
	s := store.Diarchy(c.client.Group(group))
	return access{
		via: viaGo, put: s.Put, putOnce: c.putOnce, get: s.Get, lock: c.lock, scan: c.scan, watch: c.watch, consume: c.consume,
		backUp: c.backUp, restore: c.restore,
	}, nil
}

func (c *diarchyCluster) kill() {
	if c.client != nil {
		c.client.Close()
		c.client = nil
	}
	for _, n := range c.nodes.Nodes {
		if p := n.Process(); p != nil {
			p.Kill()
		}
	}
}

func (c *diarchyCluster) pids() (all []int) {
	for _, n := range c.nodes.Nodes {
		all = append(all, n.Process().PID())
	}
	return all
}

func (c *diarchyCluster) scan(ctx context.Context) (n int, _ error) {
	for list := (kv.List{Prefix: prefix, Limit: kv.MaxListItems}); ; {
		page, more, err := c.client.Group(group).KV().List(ctx, list, client.ReadOptions{})
		if n += len(page); err != nil || !more {
			return n, err
		}
		list.After = page[len(page)-1].Key
	}
}

func (c *diarchyCluster) watch(ctx context.Context, want int) (n int, _ error) {
	for _, err := range c.client.Group(group).KV().WatchPrefix(ctx, prefix, client.WatchOptions{}) {
		if n++; err != nil || n == want {
			return n, err
		}
	}
	return n, nil
}

func (c *diarchyCluster) deleteAll(ctx context.Context) error {
	_, err := c.client.Group(group).KV().DeletePrefix(ctx, prefix, client.DeleteOptions{})
	return err
}

func (c *diarchyCluster) putOnce(ctx context.Context, idempotencyKey, key string, value []byte) error {
	_, err := c.client.Group(group).KV().WithIdempotencyKey(idempotencyKey).Put(ctx, key, value, 0)
	return err
}

func (c *diarchyCluster) putExpiring(ctx context.Context, key string, ttl time.Duration) error {
	_, err := c.client.Group(group).KV().Put(ctx, key, nil, ttl)
	return err
}

func (c *diarchyCluster) watchExpiries(ctx context.Context, n int, begun func()) error {
	for change, err := range c.client.Group(group).KV().WatchPrefix(ctx, expiringPrefix, client.WatchOptions{}) {
		begun()
		if change.Kind == kv.Expired {
			n--
		}
		if err != nil || n == 0 {
			return err
		}
	}
	return ctx.Err()
}

func (c *diarchyCluster) lock(ctx context.Context) error {
	l, err := c.client.Group(group).KV().Lock(ctx, lockKey, client.LockOptions{})
	if err != nil {
		return err
	}
	return l.Unlock(ctx)
}

// subscribe names each consumer after its interface.
func (c *diarchyCluster) subscribe(ctx context.Context, all []access) error {
	for _, a := range all {
		err := c.client.Group(group).CreateConsumer(ctx, client.ConsumerSpec{Name: a.via, Topic: eventPrefix, Prefix: true})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *diarchyCluster) consume(ctx context.Context, want int) (n int, _ error) {
	for batch, err := range c.client.Group(group).Consume(ctx, viaGo, client.ConsumeOptions{}) {
		if err == nil {
			n, err = n+len(batch.Events), batch.Ack(ctx)
		}
		if err != nil || n >= want {
			return n, err
		}
	}
	return n, nil
}

func (c *diarchyCluster) backUp(ctx context.Context, file string) error {
	return save(file, func(w io.Writer) error { _, err := c.client.Group(group).SaveSnapshot(ctx, w); return err })
}

func (c *diarchyCluster) restore(ctx context.Context, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = c.client.Group(group).RestoreSnapshot(ctx, f)
	return err
}

func (c *diarchyCluster) env() []string {
	return []string{"DIARCHY_ADDR=" + strings.Join(c.nodes.ClientAddrs(), ","), "PYTHONPATH=" + filepath.Join(c.root, "sdks/python/src")}
}

func (c *diarchyCluster) others(ctx context.Context) ([]access, error) {
	status, err := c.nodes.AwaitGroup(ctx, group, dev.AllRunning(3))
	if err != nil {
		return nil, err
	}
	leader, err := c.nodes.Leader(status)
	if err != nil {
		return nil, err
	}
	all := []access{httpAccess(leader.ClientAddr()), c.cliAccess()}
	for _, language := range c.languages {
		if language != viaGo {
			drive := func(ctx context.Context, operation string, n int) (float64, error) {
				return c.drive(ctx, language, operation, n)
			}
			all = append(all, access{via: language, drive: drive})
		}
	}
	return all, nil
}

// drive runs a program with the arguments OPERATION COUNT. It prints how many seconds the operation has taken, once connected.
func (c *diarchyCluster) drive(ctx context.Context, language, operation string, n int) (float64, error) {
	const drivers = "tools/bench-service/wide/"
	args := []string{"sdks/typescript/node_modules/.bin/tsx", "--tsconfig", "sdks/typescript/tsconfig.json", drivers + "typescript/driver.ts"}
	if language == "python" {
		interpreter, err := python.Interpreter(ctx)
		if err != nil {
			return 0, err
		}
		args = []string{interpreter, "-B", drivers + "python/driver.py"}
	}
	out, err := command(ctx, c.root, c.env(), append(args, operation, strconv.Itoa(n))...)
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(strings.TrimSpace(out), 64)
}
