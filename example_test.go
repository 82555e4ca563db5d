package diarchy_test

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

const (
	// Pay returns the new balance of From. Only the bank's account may become negative.
	Pay     = typed.Command[Transfer, int]("pay")
	Balance = typed.Query[string, int]("balance")

	ErrNoFunds   = typed.Refusal("insufficient funds")
	ErrNoAccount = typed.Refusal("no such account")
)

type Transfer struct {
	From, To string
	Amount   int
}

// Ledger is the replicated state.
type Ledger struct{ Balances map[string]int }

func newLedger(context.Context) (fsm.Machine, error) {
	return typed.New(typed.Config[Ledger]{Name: "ledger"}, typed.OnCommand(Pay, (*Ledger).pay), typed.OnQuery(Balance, (*Ledger).balance)), nil
}

func (l *Ledger) pay(_ *typed.Context, t Transfer) (int, error) {
	if t.From != "bank" && l.Balances[t.From] < t.Amount {
		return 0, fmt.Errorf("%w: %s has only %d", ErrNoFunds, t.From, l.Balances[t.From])
	}
	l.Balances[t.From] -= t.Amount
	l.Balances[t.To] += t.Amount
	return l.Balances[t.From], nil
}

func (l *Ledger) balance(_ *typed.Context, account string) (int, error) {
	balance, ok := l.Balances[account]
	if !ok {
		return 0, ErrNoAccount
	}
	return balance, nil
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
	ledger, err := node.OpenGroup(ctx, diarchy.GroupSpec{Name: "ledger", Engine: "vsr"})
	if err != nil {
		return err
	}
	left, err := Pay.Call(ctx, ledger, Transfer{From: "bank", To: "ann", Amount: 10}) // executed exactly once
	fmt.Println("the bank has", left, err)

	balance, err := Balance.Call(ctx, ledger, "ann") // linearizable, on any node
	fmt.Println("ann has", balance, err)

	_, err = Pay.Call(ctx, ledger, Transfer{From: "ann", To: "bob", Amount: 30})
	fmt.Println("refused:", errors.Is(err, ErrNoFunds), err)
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
	// refused: true insufficient funds: ann has only 10
}
