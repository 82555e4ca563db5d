package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"sync"

	"github.com/diarchy/diarchy/fsm"
)

// Add is the only command. It adds By to the counter called Name, for example
// {"name":"apples","by":3}.
type Add struct {
	Name string `json:"name"`
	By   int64  `json:"by"`
}

// Total is the answer to commands and queries.
type Total struct {
	Name  string `json:"name"`
	Total int64  `json:"total"`
}

// Counter counts things by name. fsm.Typed decodes commands, calls add and encodes its
// answers. fsm.Base provides the optional methods that Counter does not implement
// itself.
type Counter struct {
	fsm.Base
	fsm.Typed[Add, Total]

	mu     sync.RWMutex
	totals map[string]int64
}

// NewCounter returns a counter without totals.
func NewCounter() *Counter {
	c := &Counter{totals: map[string]int64{}}
	c.Handle, c.Locker = c.add, &c.mu
	return c
}

// Open describes the machine. Keep the name: the machine only gets snapshots that were
// written under its name.
func (c *Counter) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "counter", Version: "1", Capabilities: fsm.Capabilities{QueriesIgnoreTime: true}, Commands: fsm.Draw(randomAdd)}, nil
}

// These errors are answers to the client. They must be the same on every replica.
var (
	errNoName = errors.New("a counter needs a name")
	errTooFar = errors.New("the total does not fit into 64 bits")
)

// add executes one command. Every replica runs the same commands in the same order, and
// must get the same results. So if add needed the time or a random number, it would
// have to take them from e.
func (c *Counter) add(e fsm.Entry, a Add) (Total, error) {
	total := c.totals[a.Name]
	switch {
	case a.Name == "":
		return Total{}, errNoName
	case a.By > 0 && total > math.MaxInt64-a.By, a.By < 0 && total < math.MinInt64-a.By:
		return Total{}, errTooFar
	}
	c.totals[a.Name] = total + a.By
	return Total{Name: a.Name, Total: total + a.By}, nil
}

// Query returns the total of one counter, or all totals if the query is empty.
func (c *Counter) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if len(q.Data) == 0 {
		return json.Marshal(c.totals) // encoding/json sorts the names
	}
	total, ok := c.totals[string(q.Data)]
	if !ok {
		return nil, fmt.Errorf("unknown counter %q", q.Data)
	}
	return json.Marshal(Total{Name: string(q.Data), Total: total})
}

// Snapshot captures the totals.
func (c *Counter) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(c.totals) }

// Restore replaces the totals with those in a snapshot.
func (c *Counter) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	totals, err := fsm.RestoreJSON[map[string]int64](r)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.totals = totals
	return nil
}

// randomAdd returns a random command, for tests and for 'diarchy plugin verify'.
func randomAdd(r *rand.Rand) []byte {
	return fmt.Appendf(nil, `{"name":"thing %d","by":%d}`, r.IntN(20), r.IntN(200)-100)
}
