//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

type etcdCluster struct {
	program, dir     string
	peers, endpoints []string
	// These are set while it runs.
	tree      *dev.Tree
	processes []int
	client    *clientv3.Client
	// subscribed is the revision before the consumer's first event.
	subscribed int64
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
	return c.access(), nil
}

func (c *etcdCluster) access() access {
	s := store.Etcd(c.client)
	return access{
		via: viaGo, put: s.Put, putOnce: c.putOnce, get: s.Get, lock: c.lock, scan: c.scan, consume: c.consume, backUp: c.backUp, restore: c.restore,
		// A watch of etcd has no first pass: its user lists the keys, and watches from that revision.
		watch: func(ctx context.Context, _ int) (int, error) { return c.scan(ctx) },
	}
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
	return into(file)(r)
}

// restore does less than etcdutl, which is not among this module's dependencies: it copies the backup for each member, and
// restarts the members from the files that they have.
func (c *etcdCluster) restore(ctx context.Context, file string) error {
	c.kill()
	for i := range c.peers {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		if err := errors.Join(into(fmt.Sprint(file, i))(f), f.Close()); err != nil {
			return err
		}
	}
	a, err := c.start(ctx)
	if err != nil {
		return err
	}
	return awaitWrite(ctx, a)
}

// putOnce stores the idempotency key in the same transaction.
func (c *etcdCluster) putOnce(ctx context.Context, idempotencyKey, key string, value []byte) error {
	isNew := clientv3.Compare(clientv3.CreateRevision(idempotencyKey), "=", 0)
	_, err := c.client.Txn(ctx).If(isNew).Then(clientv3.OpPut(idempotencyKey, ""), clientv3.OpPut(key, string(value))).Commit()
	return err
}

func (c *etcdCluster) putExpiring(ctx context.Context, key string, ttl time.Duration) error {
	lease, err := c.client.Grant(ctx, int64(ttl.Seconds()))
	if err == nil {
		_, err = c.client.Put(ctx, key, "", clientv3.WithLease(lease.ID))
	}
	return err
}

func (c *etcdCluster) watchExpiries(ctx context.Context, n int, begun func()) error {
	for batch := range c.client.Watch(ctx, expiringPrefix, clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithCreatedNotify()) {
		begun()
		if n -= len(batch.Events); batch.Err() != nil || n == 0 {
			return batch.Err()
		}
	}
	return ctx.Err()
}

func (c *etcdCluster) lock(ctx context.Context) error {
	session, err := concurrency.NewSession(c.client)
	if err != nil {
		return err
	}
	return errors.Join(concurrency.NewMutex(session, lockKey).Lock(ctx), session.Close())
}

func (c *etcdCluster) subscribe(ctx context.Context, _ []access) error {
	found, err := c.client.Get(ctx, eventPrefix)
	if err == nil {
		c.subscribed = found.Header.Revision
	}
	return err
}

// consume watches from an earlier revision, and stores its position after each batch.
func (c *etcdCluster) consume(ctx context.Context, want int) (n int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for batch := range c.client.Watch(ctx, eventPrefix, clientv3.WithPrefix(), clientv3.WithRev(c.subscribed+1)) {
		if err = batch.Err(); err == nil {
			_, err = c.client.Put(ctx, "position", fmt.Sprint(batch.Header.Revision))
		}
		if n += len(batch.Events); err != nil || n >= want {
			break
		}
	}
	return n, err
}

func (c *etcdCluster) deleteAll(ctx context.Context) error {
	_, err := c.client.Delete(ctx, prefix, clientv3.WithPrefix())
	return err
}

// others stands in for etcdctl: it adds to each call of Go's client a start of the program etcd, which ends at once.
func (c *etcdCluster) others(context.Context) ([]access, error) {
	a := c.access()
	started := func(ctx context.Context) error {
		_, err := command(ctx, c.dir, nil, c.program, "--version")
		return err
	}
	scan := func(ctx context.Context) (int, error) {
		n, err := a.scan(ctx)
		return n, errors.Join(started(ctx), err)
	}
	return []access{{
		via: viaCLI, isProgram: true,
		put: func(ctx context.Context, key string, value []byte) error {
			return errors.Join(started(ctx), a.put(ctx, key, value))
		},
		putOnce: func(ctx context.Context, idempotencyKey, key string, value []byte) error {
			return errors.Join(started(ctx), a.putOnce(ctx, idempotencyKey, key, value))
		},
		get:    func(ctx context.Context, key string) error { return errors.Join(started(ctx), a.get(ctx, key)) },
		lock:   func(ctx context.Context) error { return errors.Join(started(ctx), a.lock(ctx)) },
		scan:   scan,
		watch:  func(ctx context.Context, _ int) (int, error) { return scan(ctx) },
		backUp: func(ctx context.Context, file string) error { return errors.Join(started(ctx), a.backUp(ctx, file)) },
	}}, nil
}
