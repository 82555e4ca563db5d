// Package store gives Diarchy and etcd one interface, so that the benchmarks treat them alike.
package store

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

// Store is a client of a key-value service.
type Store struct {
	Put func(ctx context.Context, key string, value []byte) error
	// Get is linearizable. It fails if the key is missing.
	Get func(ctx context.Context, key string) error
}

// Value is what the loads write.
var Value = make([]byte, 256)

// Key returns the name of the i-th key.
func Key(i int64) string { return fmt.Sprintf("key-%06d", i) }

// Diarchy uses a group that runs the key-value machine.
func Diarchy(g *client.Group) Store {
	kv := g.KV()
	return Store{
		Put: func(ctx context.Context, key string, value []byte) error {
			_, err := kv.Put(ctx, key, value, 0)
			return err
		},
		Get: func(ctx context.Context, key string) error {
			_, found, _, err := kv.Get(ctx, key, client.ReadOptions{})
			if err == nil && !found {
				err = fmt.Errorf("no key %s", key)
			}
			return err
		},
	}
}

// Etcd uses etcd's own client.
func Etcd(c *clientv3.Client) Store {
	return Store{
		Put: func(ctx context.Context, key string, value []byte) error {
			_, err := c.Put(ctx, key, string(value))
			return err
		},
		Get: func(ctx context.Context, key string) error {
			a, err := c.Get(ctx, key)
			if err == nil && len(a.Kvs) != 1 {
				err = fmt.Errorf("no key %s", key)
			}
			return err
		},
	}
}

// EtcdArgs returns the arguments of the i-th member of a new cluster with default settings.
// The lists have a URL for each member.
func EtcdArgs(i int, dir string, peers, endpoints []string) []string {
	var members []string
	for k, url := range peers {
		members = append(members, fmt.Sprintf("e%d=%s", k, url))
	}
	return []string{
		"--name", fmt.Sprint("e", i), "--data-dir", dir, "--log-level", "warn",
		"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
		"--listen-client-urls", endpoints[i], "--advertise-client-urls", endpoints[i],
		"--initial-cluster", strings.Join(members, ","),
	}
}

// Fill writes each of the first keys once.
func (s Store) Fill(ctx context.Context, keys int64, value func() []byte) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // clients retry until their context ends
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(512)
	for i := range keys {
		g.Go(func() error { return s.Put(ctx, Key(i), value()) })
	}
	return g.Wait()
}
