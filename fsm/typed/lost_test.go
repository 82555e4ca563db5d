package typed_test

import (
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustertest"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

const pay = typed.Command[string, any]("pay")

type payroll struct {
	Paid   int
	Timers fsm.Timers[uint64]
}

func (s *payroll) pay(c *typed.Context, result string) (any, error) {
	if result == "long rejection" {
		return nil, errors.New(strings.Repeat("no", 1<<20))
	}
	s.Paid++
	switch result {
	case "long":
		return make([]byte, 2<<20), nil
	case "NaN":
		return math.NaN(), nil
	case "long and later":
		s.Timers.Set("answer", c.Time+1, c.Index)
		return nil, fsm.ErrLater
	}
	return s.Paid, nil
}

func newPayroll() fsm.Machine {
	answer := func(_ *payroll, c *typed.Context, t fsm.Timer[uint64]) { c.Answer(t.Value, make([]byte, 2<<20)) }
	return machineOf(typed.OnCommand(pay, (*payroll).pay), typed.OnTimer(answer))
}

func TestExecutedCommandIsNotRefused(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: newPayroll}, func(t *testing.T, c *clustertest.Cluster) {
		ordered, err := c.Group().OpenSession(client.SessionOptions{Ordered: true})
		if err != nil {
			t.Fatal(err)
		}
		for _, target := range []typed.Target{c.Group(), ordered} {
			for result, want := range map[string]string{"long": "result_gone", "NaN": "result_gone", "long and later": "result_gone", "long rejection": "refused"} {
				if _, err := pay.Call(t.Context(), target, result); client.CodeOf(err) != want || client.HappenedOf(err) != client.Yes {
					t.Errorf("%s: %s: %v", result, client.CodeOf(err), err)
				}
			}
		}
		if paid, err := pay.Call(t.Context(), ordered, ""); paid != 7.0 {
			t.Errorf("%v payments: %v", paid, err)
		}
	})
}
