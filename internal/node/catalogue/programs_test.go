package catalogue

import (
	"errors"
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func TestProgramsInRaces(t *testing.T) {
	id := engine.UUID{1}
	s := &State{Level: level.Deploys, Groups: []Group{{GroupInfo: service.GroupInfo{ID: id, GroupSpec: service.GroupSpec{Name: "shop", Machine: "plugin:shop"}}}}}
	do := func(c Command) error {
		s.Number++
		_, err := s.apply(c.Encode())
		return err
	}
	deploy := func(machine string, bytes int64) error {
		return do(Command{Op: OpDeploy, Program: &Program{Program: service.Program{Group: "shop", Machine: machine, Bytes: bytes}}})
	}
	const machine = "deployed:shop+1"
	expect := func(listed bool, why string, errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil || (s.Program("shop", machine) != nil) != listed {
			t.Fatalf("%s: %v, %+v", why, err, s.Programs)
		}
	}
	discard := func() Command { return Command{Op: OpDiscard, Program: new(*s.Program("shop", machine))} }
	expect(true, "it was sent", deploy(machine, 1))
	late := discard()
	expect(true, "it was sent again after the decision to discard it", deploy(machine, 1), do(late))
	expect(false, "it was discarded", do(discard()))
	expect(true, "an upgrade has slipped in", do(Command{Op: OpUpgrade, ID: id, Machine: machine, At: 7}))
	expect(true, "it runs", do(discard()))

	if err := deploy("deployed:large", service.GroupProgramBytesMax+1); !errors.Is(err, engine.ErrTooLarge) {
		t.Errorf("too many bytes: %v", err)
	}
	for i := 1; i < service.GroupProgramsMax; i++ {
		expect(true, "there is room", deploy(fmt.Sprint("deployed:", i), 1))
	}
	if err := deploy("deployed:more", 1); !errors.Is(err, engine.ErrTooLarge) || deploy(machine, 1) != nil {
		t.Errorf("too many programs: %v", err)
	}
	if s.Level--; deploy(machine, 1) == nil {
		t.Error("a program below its level")
	}
}
