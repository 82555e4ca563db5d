package planted_test

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/testkit/planted"
)

// broken maps each fault to the check of package fsmtest that finds the fault. The map
// lacks "grows", which no check finds, and the faults that show only when several processes
// are compared.
var broken = map[string]string{
	"clock": "deterministic", "maporder": "deterministic", "random": "deterministic",
	"forgets": "restore-replaces", "leaks": "restore-replaces", "panics": "random-bytes",
	"leftover": "deterministic", "outlives": "deterministic",
	"barrier-events": "deterministic", "barrier-notices": "deterministic", "barrier-forgets": "waiting-calls", "barrier-silent": "outputs",
}

func TestEachMachineHasItsFault(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	o := fsmtest.Options{LargeBytes: 4096}
	for _, name := range planted.Names() {
		factory := fsmtest.InProcess(func() fsm.Machine { return planted.New(name) })
		for _, c := range fsmtest.Checks() {
			if broken[name] != "" && broken[name] != c.Name {
				continue
			}
			err := c.Run(t.Context(), factory, o)
			if failed := err != nil && !errors.Is(err, fsmtest.ErrNotApplicable); failed != (broken[name] != "") {
				t.Errorf("%s, check %s: %v", name, c.Name, err)
			}
		}
	}
}
