package dev

import (
	"context"
	"sync"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
)

// store reads and writes a group that runs the built-in key-value machine, for 'diarchy dev
// --check' and for the steady writes that 'diarchy dev' can produce (ActLoad). It uses the Go
// client, which finds the leader and retries where that is safe.
type store struct {
	client   *client.Client
	group    *client.Group
	sabotage string

	mu    sync.Mutex
	puts  int
	known map[string]string // earlier values, for the fault stale-read
}

func openStore(cl *Cluster, group, sabotage string) (*store, error) {
	c, err := client.New(client.Config{Addresses: cl.ClientAddrs()})
	if err != nil {
		return nil, err
	}
	return &store{client: c, group: c.Group(group), sabotage: sabotage, known: map[string]string{}}, nil
}

func (s *store) close() error { return s.client.Close() }

// skippedWrite is the number of the write that the fault "skip-write" leaves out.
const skippedWrite = 500

// put writes a key and returns when the write is acknowledged.
func (s *store) put(ctx context.Context, key, value string) error {
	s.mu.Lock()
	s.puts++
	skip := s.sabotage == breakSkip && s.puts == skippedWrite
	s.mu.Unlock()
	if skip {
		return nil
	}
	r, err := s.group.Propose(ctx, kv.Put(key, []byte(value), 0))
	if err != nil {
		return err
	}
	_, err = kv.DecodeOutcome(r.Value)
	return err
}

// get does a linearizable read.
func (s *store) get(ctx context.Context, key string) (string, bool, error) {
	if v, ok := s.staleValue(key); ok {
		return v, true, nil
	}
	a, err := s.group.Query(ctx, kv.GetQuery(key), client.ReadOptions{})
	if err != nil {
		return "", false, err
	}
	item, found, err := kv.DecodeItem(a.Value)
	if err != nil || !found {
		return "", false, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known[key] = string(item.Value)
	return string(item.Value), true, nil
}

// staleValue injects the fault "stale-read". Like a replica that lags behind, it returns the
// value that the key had at an earlier read.
func (s *store) staleValue(key string) (string, bool) {
	if s.sabotage != breakStale {
		return "", false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v, ok := s.known[key]
	return v, ok
}
