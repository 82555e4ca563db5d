package embedding

import (
	"context"
	"fmt"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

// This is the state machine of the root package's examples.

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
