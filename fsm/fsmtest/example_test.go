package fsmtest_test

import (
	"testing"

	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/typed"
)

const Add = typed.Command[int, int]("add")

type Counter struct{ Total int }

func (s *Counter) add(_ *typed.Context, n int) (int, error) {
	s.Total += n
	return s.Total, nil
}

func ExampleStart() {
	t := new(testing.T) // stands for the argument of your test function
	r := fsmtest.Start(t, typed.New(typed.Config[Counter]{Name: "counter"}, typed.OnCommand(Add, (*Counter).add)))
	if total, err := Add.Call(t.Context(), r, 3); total != 3 {
		t.Errorf("got %d, %v", total, err)
	}
}
