package replica

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// killableMachine is a machine whose process can end between two calls.
type killableMachine struct {
	fsm.Machine
	lost chan struct{}
}

func (l *killableMachine) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := l.Machine.Open(ctx)
	o.Lost, o.Process = l.lost, &fsm.Process{PID: 7, SHA256: "5a"}
	return o, err
}

func TestMachineThatEndsWhileIdleIsRestarted(t *testing.T) {
	var first *killableMachine
	r := newRig(t, func(r *rig) {
		r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
			m, err := r.shared.factory(ctx)
			l := &killableMachine{Machine: m, lost: make(chan struct{})}
			if first == nil {
				first = l
			}
			return l, err
		}
	})
	r.mustAdd(5, service.Session{})
	close(first.lost)
	deadline := time.After(20 * time.Second)
	for {
		changed := r.g.Changed()
		if s := r.g.Status().Machine; s.Restarts == 1 && s.State == "running" {
			if s.PID != 7 || s.SHA256 != "5a" || s.Err != "" || !strings.Contains(s.Lost, "ended while idle") || s.LostAt.IsZero() {
				t.Errorf("%+v", s)
			}
			break
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatalf("the machine was not started again: %+v", r.g.Status().Machine)
		}
	}
	if got := r.sum(); got != 5 {
		t.Fatalf("after its return the machine holds %d", got)
	}
}

// dyingMachine is a machine whose process ends in its first call.
type dyingMachine struct{ fsm.Machine }

func (dyingMachine) Apply(context.Context, fsm.Batch, []fsm.Result) error {
	return fmt.Errorf("%w: plugin orders ended", fsm.ErrLost)
}

func TestLostMachineErrorIsNotRepeated(t *testing.T) {
	begun := false
	r := newRig(t, func(r *rig) {
		r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
			m, err := r.shared.factory(ctx)
			if !begun {
				begun, m = true, dyingMachine{m}
			}
			return m, err
		}
	})
	r.mustAdd(5, service.Session{})
	if said := r.g.Status().Machine.Lost; strings.Count(said, fsm.ErrLost.Error()) != 1 || !strings.Contains(said, "plugin orders ended") {
		t.Errorf("%q", said)
	}
}
