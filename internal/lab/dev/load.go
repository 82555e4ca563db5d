package dev

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
)

const (
	// loadClients is the number of clients of each group. Each client starts a write every
	// loadPause, so all groups get the same rate if their engines are fast enough. If a
	// write takes longer, the client waits for its answer, and does not make up for the
	// writes that it missed.
	loadClients = 8
	loadPause   = 20 * time.Millisecond
	loadWithin  = 5 * time.Second
)

// puts returns the load for the bundled key-value machine.
func puts() [][]byte {
	out := make([][]byte, 100*loadClients)
	for i := range out {
		out[i] = kv.Put(fmt.Sprintf("load/%d", i), []byte(fmt.Sprint(i)), 0)
	}
	return out
}

// load writes steadily to several groups.
type load struct {
	cancel context.CancelFunc
	all    sync.WaitGroup
	stores []*store
}

func startLoad(ctx context.Context, cl *Cluster, groups []Group, commands [][]byte) (*load, error) {
	ctx, cancel := context.WithCancel(lifeline.Impatient(ctx))
	l := &load{cancel: cancel}
	for _, g := range groups {
		s, err := openStore(cl, g.Name, "")
		if err != nil {
			l.end()
			return nil, fmt.Errorf("write to group %s: %w", g.Name, err)
		}
		l.stores = append(l.stores, s)
	}
	for _, s := range l.stores {
		for i := range loadClients {
			l.all.Go(func() { writeSteadily(ctx, s, commands, i) })
		}
	}
	return l, nil
}

func writeSteadily(ctx context.Context, s *store, commands [][]byte, next int) {
	tick := time.NewTicker(loadPause) // a ticker drops ticks while a write is in progress
	defer tick.Stop()
	for ; ; next += loadClients {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		try, cancel := context.WithTimeout(ctx, loadWithin)
		_, _ = s.group.Propose(try, commands[next%len(commands)]) // the error is ignored, because the web page of 'diarchy dev' shows failed writes
		cancel()
	}
}

// end stops the load and waits until all clients have finished.
func (l *load) end() {
	l.cancel()
	l.all.Wait()
	for _, s := range l.stores {
		_ = s.close()
	}
}
