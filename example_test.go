package diarchy_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/fsm"
)

// Transfer moves an amount between accounts. Only the bank's account may become negative.
// The answer is the new balance of From.
type Transfer struct {
	From, To string
	Amount   int
}

// Ledger is a state machine. fsm.Typed passes each Transfer to the method "transfer".
type Ledger struct {
	fsm.Base
	fsm.Typed[Transfer, int]
	mu       sync.Mutex
	balances map[string]int
}

func newLedger(context.Context) (fsm.Machine, error) {
	l := &Ledger{balances: map[string]int{}}
	l.Handle, l.Locker = l.transfer, &l.mu
	return l, nil
}

func (l *Ledger) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "ledger", Version: "1"}, nil
}

func (l *Ledger) transfer(_ fsm.Entry, t Transfer) (int, error) {
	if t.From != "bank" && l.balances[t.From] < t.Amount {
		return 0, fmt.Errorf("%s has only %d", t.From, l.balances[t.From])
	}
	l.balances[t.From] -= t.Amount
	l.balances[t.To] += t.Amount
	return l.balances[t.From], nil
}

// Query returns the balance of an account, whose name is the query.
func (l *Ledger) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	var account string
	if err := json.Unmarshal(q.Data, &account); err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return json.Marshal(l.balances[account])
}

func (l *Ledger) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(l.balances) }

func (l *Ledger) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	balances, err := fsm.RestoreJSON[map[string]int](r)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.balances = balances
	return err
}

// bank opens a cluster of one node and transfers some money.
func bank(ctx context.Context, dir string) error {
	node, err := diarchy.Open(ctx, diarchy.Config{
		Name: "a", Dir: dir, Gossip: "127.0.0.1:0",
		Machines: map[string]fsm.Factory{"ledger": newLedger},
	})
	if err != nil {
		return err
	}
	defer node.Close()
	ledger, err := diarchy.OpenGroup[Transfer, int](ctx, node, diarchy.GroupSpec{Name: "ledger", Engine: "vsr"})
	if err != nil {
		return err
	}
	left, err := ledger.Propose(ctx, Transfer{From: "bank", To: "ann", Amount: 10}) // executed exactly once
	fmt.Println("the bank has", left, err)

	var balance int
	err = ledger.Query(ctx, "ann", &balance) // linearizable, on any node
	fmt.Println("ann has", balance, err)

	_, err = ledger.Propose(ctx, Transfer{From: "ann", To: "bob", Amount: 30})
	fmt.Println("refused:", errors.Is(err, diarchy.ErrRefused), err)
	return nil
}

// This is a cluster of one node. docs/developing/embedding.md has the code for three machines.
func Example() {
	dir, err := os.MkdirTemp("", "ledger")
	if err == nil {
		err = errors.Join(bank(context.Background(), dir), os.RemoveAll(dir))
	}
	if err != nil {
		fmt.Println(err)
	}
	// Output:
	// the bank has -10 <nil>
	// ann has 10 <nil>
	// refused: true ann has only 10
}
