package store

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// Waiter is a client that watches keys and takes locks, with a connection of its own.
type Waiter struct {
	// Watch calls "begun" once, and then "changed" for each later change of a key with the prefix. It
	// returns when ctx ends.
	Watch func(ctx context.Context, prefix string, begun, changed func()) error
	// Lock waits for a lock. All locks of a Waiter are in one session.
	Lock  func(ctx context.Context, key string) (unlock func(context.Context) error, err error)
	Close func() error
}

// DiarchyWaiter uses a group that runs the key-value machine.
func DiarchyWaiter(address, group string) (Waiter, error) {
	c, err := client.New(client.Config{Addresses: []string{address}})
	if err != nil {
		return Waiter{}, err
	}
	g := c.Group(group)
	var session *client.Session
	return Waiter{
		Watch: func(ctx context.Context, prefix string, begun, changed func()) error {
			begun = sync.OnceFunc(begun)
			for c, err := range g.KV().WatchPrefix(ctx, prefix, client.WatchOptions{From: "now"}) {
				if err != nil {
					return err
				}
				if begun(); c.Kind != kv.Progress {
					changed()
				}
			}
			return nil
		},
		Lock: func(ctx context.Context, key string) (_ func(context.Context) error, err error) {
			if session == nil {
				if session, err = g.OpenSession(client.SessionOptions{Timeout: time.Minute}); err != nil {
					return nil, err
				}
			}
			l, err := g.KV().Lock(ctx, key, client.LockOptions{Session: session})
			return l.Unlock, err
		},
		Close: c.Close,
	}, nil
}

// EtcdWaiter uses etcd's own client and its mutex.
func EtcdWaiter(endpoint string) (Waiter, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		return Waiter{}, err
	}
	var session *concurrency.Session
	return Waiter{
		Watch: func(ctx context.Context, prefix string, begun, changed func()) error {
			for a := range c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
				if err := a.Err(); err != nil {
					return err
				}
				if a.Created {
					begun()
				}
				for range a.Events {
					changed()
				}
			}
			return errors.New("the watch has ended")
		},
		Lock: func(ctx context.Context, key string) (_ func(context.Context) error, err error) {
			if session == nil {
				if session, err = concurrency.NewSession(c); err != nil {
					return nil, err
				}
			}
			m := concurrency.NewMutex(session, key)
			return m.Unlock, m.Lock(ctx)
		},
		Close: c.Close,
	}, nil
}
