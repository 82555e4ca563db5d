package replica

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// sorting is a database in which the statement "sort" fills the disk, and never ends by itself.
type sorting struct {
	database
	isFull *atomic.Bool
}

func (m *sorting) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.database.Open(ctx)
	o.Select = func(ctx context.Context, s fsm.Statement) (fsm.Selection, error) {
		return fsm.Selection{}, m.read(ctx, s.Text)
	}
	return o, err
}

func (m *sorting) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	return nil, m.read(ctx, string(q.Data))
}

func (m *sorting) read(ctx context.Context, text string) error {
	if text != "sort" {
		return nil
	}
	m.isFull.Store(true)
	<-ctx.Done()
	return ctx.Err()
}

func TestAStatementThatFillsTheDiskIsEnded(t *testing.T) {
	isFull := new(atomic.Bool)
	r := newRig(t, func(r *rig) {
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) {
			return &sorting{database{databases: &databases{}, version: "1"}, isFull}, nil
		}
		r.cfg.Shortages = func() []service.Shortage {
			if !isFull.Load() {
				return nil
			}
			return []service.Shortage{{Node: r.cfg.Self, Room: service.Room{Resource: service.Disk}}}
		}
	})
	r.mustAdd(1, service.Session{})
	if _, err := r.g.Select(t.Context(), service.SelectQuery{Statement: "sort"}); !errors.Is(err, engine.ErrNoRoom) {
		t.Errorf("the long statement: %v", err)
	}
	if _, err := r.g.Select(t.Context(), service.SelectQuery{Statement: "short"}); err != nil {
		t.Errorf("a short one: %v", err)
	}
}

func TestDeposedLeaderAnswersOnlyAnUnconfirmedStatement(t *testing.T) {
	r := newRig(t, func(r *rig) {
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) {
			return &sorting{database: database{databases: &databases{}, version: "1"}}, nil
		}
	})
	r.mustAdd(1, service.Session{})
	r.engine.Mu.Lock()
	r.engine.NotLeader = true
	r.engine.Mu.Unlock()
	if _, err := r.g.Select(t.Context(), service.SelectQuery{Statement: "short"}); !errors.Is(err, engine.ErrNotLeader) {
		t.Errorf("by default: %v", err)
	}
	if _, err := r.g.Select(t.Context(), service.SelectQuery{Statement: "short", Consistency: service.FromLeader}); err != nil {
		t.Errorf("without a quorum's confirmation: %v", err)
	}
}

func TestASortIsEndedBeforeTheDiskIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		isSorting := new(atomic.Bool)
		r := newRig(t, func(r *rig) {
			r.cfg.Machine = func(context.Context) (fsm.Machine, error) {
				return &sorting{database{databases: &databases{}, version: "1"}, isSorting}, nil
			}
			var taken atomic.Int64
			r.cfg.TempBudget = NewTempBudget(func() service.Room {
				if isSorting.Load() {
					taken.Add(1 << 20)
				}
				return service.Room{Size: 1 << 30, Free: 1<<30 - taken.Load()}
			})
		})
		r.mustAdd(1, service.Session{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := r.g.Query(ctx, service.ReadQuery{Data: []byte("sort")}); !errors.Is(err, engine.ErrNoRoom) {
			t.Errorf("the query: %v", err)
		}
		if _, err := r.g.Select(ctx, service.SelectQuery{Statement: "sort"}); !errors.Is(err, engine.ErrNoRoom) {
			t.Errorf("the statement: %v", err)
		}
		if _, err := r.g.Query(t.Context(), service.ReadQuery{Data: []byte("short")}); err != nil {
			t.Errorf("a short query: %v", err)
		}
	})
}

// heldUp is a machine in another process, whose commands wait behind the query "report" until it is told to go on.
type heldUp struct {
	database
	goOn chan struct{}
}

func (*heldUp) SlowQuery(time.Duration) string { return `"report"` }

func (m *heldUp) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	<-m.goOn
	return m.database.Apply(ctx, b, results)
}

func TestStatusNamesTheQueryThatHoldsUpCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &heldUp{database{databases: &databases{}, version: "memory"}, make(chan struct{})}
		r := newRig(t, func(r *rig) { r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return m, nil } })
		defer close(m.goOn)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, _ = r.g.Propose(ctx, service.Command{Data: num(1)}) // it gets no answer
		if s := r.g.Status().Machine; s.State != "slow" || !strings.Contains(s.Err, `the query "report" has held up`) {
			t.Errorf("the machine is %s: %s", s.State, s.Err)
		}
	})
}
