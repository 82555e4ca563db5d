package sdk_test

import (
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/plugins/sdk"
)

const Add = typed.Command[int, int]("add")

type Counter struct{ Total int }

func (s *Counter) add(_ *typed.Context, n int) (int, error) {
	s.Total += n
	return s.Total, nil
}

// A complete plugin.
func ExampleServe() {
	sdk.Serve(typed.New(typed.Config[Counter]{Name: "counter"}, typed.OnCommand(Add, (*Counter).add)))
}
