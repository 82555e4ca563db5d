package fsmtest

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// limited claims that it never counts beyond a limit.
type limited struct {
	bare
	limit byte
}

func (m *limited) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Invariant: func(context.Context, fsm.Step) error {
		if m.n > m.limit {
			return errors.New("too many")
		}
		return nil
	}}, nil
}

func TestBrokenInvariantBecomesATest(t *testing.T) {
	run := func(c Check, limit byte) error {
		return c.Run(t.Context(), InProcess(func() fsm.Machine { return &limited{limit: limit} }), Options{})
	}
	f, ok := errors.AsType[*script.Failure](run(Check{run: checkInvariants}, 2))
	if !ok || len(f.Script) != 3 {
		t.Fatal(f)
	}
	dir := t.TempDir()
	saveScript(t, dir, f)
	saved := savedScripts(dir)[0]
	if err := run(saved, 2); err == nil || err.Error() != f.Error() {
		t.Errorf("replayed: %v\nfound: %v", err, f)
	}
	if err := run(saved, 3); err != nil {
		t.Errorf("mended: %v", err)
	}
}
