package fsmhandle

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// serving returns a handle whose state machine runs, with a query in progress.
func serving(t *testing.T) (*Handle, *Ref) {
	t.Helper()
	h := New(life.New(time.Now()))
	h.Attach(nil)
	h.On(life.Loaded)
	h.Serve(fsm.Opened{}, statefile.ActiveMachine{})
	h.On(life.CaughtUp)
	r, err := h.Acquire()
	if err != nil {
		t.Fatal(err)
	}
	return h, r
}

func TestADetachedStateMachineWaitsForItsQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, r := serving(t)
		if h.Detach() != r || h.Detach() != nil {
			t.Fatal("exactly one caller must get it")
		}
		if _, err := h.Acquire(); err == nil {
			t.Error("it takes new queries")
		}
		var isIdle atomic.Bool
		go func() { h.Quiesce(r); isIdle.Store(true) }()
		synctest.Wait()
		if isIdle.Load() {
			t.Error("it is idle during a query")
		}
		h.Release(r)
		synctest.Wait()
		if !isIdle.Load() {
			t.Error("it is not idle after the query")
		}
	})
}

func TestAnUpgradeInPlaceVoidsOnlyTheOldQueries(t *testing.T) {
	h, old := serving(t)
	h.Supersede()
	replaced := h.WhileCurrent(old)
	h.Replace(nil, fsm.Opened{})
	<-replaced
	next, err := h.Acquire()
	if err != nil || !old.IsSuperseded() || next.IsSuperseded() || h.WhileCurrent(old) != nil {
		t.Error("the old state machine must be void, and the new one must serve", err)
	}
}
