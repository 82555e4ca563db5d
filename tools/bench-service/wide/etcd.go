//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

type etcdCluster struct {
	program, dir     string
	peers, endpoints []string
	// These are set while it runs.
	tree      *dev.Tree
	processes []int
	client    *clientv3.Client
}

func (b *bench) newEtcd(dir string) (cluster, error) {
	c, taken := &etcdCluster{program: b.etcd, dir: dir}, map[int]bool{}
	for range 3 {
		for _, urls := range []*[]string{&c.peers, &c.endpoints} {
			port, err := dev.Port(0, taken)
			if err != nil {
				return nil, err
			}
			*urls = append(*urls, "http://"+dev.Loopback(port))
		}
	}
	return c, nil
}

func (c *etcdCluster) start(context.Context) (_ access, err error) {
	c.tree, c.processes = dev.NewTree(), nil
	for i := range c.peers {
		name := fmt.Sprint("e", i)
		log, err := os.Create(filepath.Join(c.dir, name+".log"))
		if err != nil {
			return access{}, err
		}
		defer log.Close()
		p, err := c.tree.Start(dev.Spec{Name: name, Path: c.program, Log: log, Args: store.EtcdArgs(i, filepath.Join(c.dir, name), c.peers, c.endpoints)})
		if err != nil {
			return access{}, err
		}
		c.processes = append(c.processes, p.PID())
	}
	if c.client, err = clientv3.New(clientv3.Config{Endpoints: c.endpoints, Logger: zap.NewNop()}); err != nil {
		return access{}, err
	}
	s := store.Etcd(c.client)
	// A watch of etcd has no first pass: its user lists the keys, and watches from that revision.
	return access{s.Put, s.Get, c.scan, func(ctx context.Context, _ int) (int, error) { return c.scan(ctx) }}, nil
}

func (c *etcdCluster) kill() {
	if c.client != nil {
		c.client.Close()
	}
	if c.tree != nil {
		c.tree.Kill()
	}
	c.client, c.tree = nil, nil
}

func (c *etcdCluster) pids() []int { return c.processes }

func (c *etcdCluster) scan(ctx context.Context) (n int, _ error) {
	for from := prefix; ; {
		page, err := c.client.Get(ctx, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(10_000))
		if err != nil {
			return n, err
		}
		if n += len(page.Kvs); !page.More {
			return n, nil
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

func (c *etcdCluster) backUp(ctx context.Context, file string) error {
	r, err := c.client.Snapshot(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Sync(), f.Close())
}

func (c *etcdCluster) deleteAll(ctx context.Context) error {
	_, err := c.client.Delete(ctx, prefix, clientv3.WithPrefix())
	return err
}

func (*etcdCluster) others(context.Context, int, noter) error { return nil }
