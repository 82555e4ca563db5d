package world

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/heirloom"
)

const (
	// TicketGroup is the group whose durable machine gets commands with idempotency keys. The ledger is not told of it.
	TicketGroup = "tickets"

	ticketName = "builtin:tickets%d"
)

// TicketMachine returns the name of a version of that group's machine.
func TicketMachine(version int) string { return fmt.Sprintf(ticketName, version) }

// tickets is a durable machine that answers any command with the next number, as a heirloom.Machine encodes it.
// Each ticket counts as one byte against the quota.
type tickets struct {
	*heirloom.Machine
	on *Computer
}

func (w *World) tickets(p *Process, version int) fsm.Factory {
	return func(context.Context) (fsm.Machine, error) {
		return &tickets{heirloom.New(w.heirloomConfig(p, version)), p.Computer}, nil
	}
}

// SetLimits implements fsm.Limited, so that a change of the limits restarts the machine.
func (*tickets) SetLimits(int, int) {}

func (m *tickets) issued() (int64, error) {
	var s heirloom.State
	text, err := m.Query(context.Background(), fsm.Query{})
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	return int64(s.Last), err
}

// Open implements fsm.Machine.
func (m *tickets) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Size = func() int64 {
		n, _ := m.issued() // the next Apply reports an error
		return n
	}
	return o, err
}

// Apply implements fsm.Machine.
func (m *tickets) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	n, err := m.issued()
	if err != nil {
		return err
	}
	refusals := map[int]error{}
	b.Entries = slices.Clone(b.Entries)
	for i, e := range b.Entries {
		if err := e.CheckQuota(n, n+1); err != nil {
			refusals[i] = err
		} else {
			n++
		}
		b.Entries[i].Data = binary.LittleEndian.AppendUint64(nil, uint64(n))
	}
	err = m.Machine.Apply(ctx, b, results)
	for i, refusal := range refusals {
		results[i] = fsm.Result{Err: refusal.Error()}
	}
	return errors.Join(err, m.on.afterCommit(ctx))
}

// afterCommit waits between a durable machine's commit and its results, so that crashes often come then.
func (c *Computer) afterCommit(ctx context.Context) error {
	Sleep(ctx, rand.N(30*time.Millisecond))
	if c.DiesAfterCommit.Swap(false) {
		return errors.New("the machine dies after its commit")
	}
	return nil
}
