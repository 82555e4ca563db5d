package embedding

import (
	"errors"
	"math"
	"testing"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

func TestErrorsOfTypedCalls(t *testing.T) {
	ctx, c := within(t), config(t.TempDir(), "a", 1)
	c.Machines = map[string]fsm.Factory{"ledger": newLedger}
	group, err := open(t, c).OpenGroup(ctx, diarchy.GroupSpec{Name: "ledger"})
	if err != nil {
		t.Fatal(err)
	}
	session, err := group.OpenSession(ctx, diarchy.SessionOptions{})
	if err != nil {
		t.Fatal(err)
	}
	expect := func(err error, happened engine.Happened, all ...error) {
		t.Helper()
		for _, want := range all {
			if !errors.Is(err, want) || engine.HappenedOf(err) != happened {
				t.Errorf("got %v (%v), expected %v (%v)", err, engine.HappenedOf(err), want, happened)
			}
		}
	}
	for _, to := range []typed.Target{group, session} {
		_, err = Pay.Call(ctx, to, Transfer{From: "ann", Amount: 1})
		expect(err, engine.Yes, ErrNoFunds, diarchy.ErrRefused)
		_, err = Balance.Call(ctx, to, "ann")
		expect(err, engine.No, ErrNoAccount, diarchy.ErrRefused, engine.ErrInvalid)
		_, err = typed.Command[float64, int]("pay").Call(ctx, to, math.NaN())
		expect(err, engine.No, engine.ErrInvalid)
		_, err = typed.Command[Transfer, string]("pay").Call(ctx, to, Transfer{})
		expect(err, engine.Yes, engine.ErrResultGone)
	}
}
