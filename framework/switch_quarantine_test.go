package framework_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// fickle is a machine whose results differ from the others' after the query "differ".
type fickle struct {
	fsm.Machine
	differs atomic.Bool
}

func fickleKV() fsm.Machine { return &fickle{Machine: kv.New()} }

func (m *fickle) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if string(q.Data) == "differ" {
		m.differs.Store(true)
		return nil, nil
	}
	return m.Machine.Query(ctx, q)
}

func (m *fickle) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := m.Machine.Apply(ctx, b, results)
	if m.differs.Load() && len(results) > 0 {
		results[0].Value = []byte("something else")
	}
	return err
}

func (r *switchRig) lead(node string) {
	r.t.Helper()
	eventually.NoError(r.t, node+" leads", func() error { return r.admin().Transfer(r.t.Context(), "g", node) })
	r.settle()
}

// quarantine returns when a replica has been found to differ.
func (r *switchRig) quarantine(node string) {
	r.t.Helper()
	_, err := r.nodes[node].Node.Query(r.t.Context(), "g", service.ReadQuery{Data: []byte("differ"), Consistency: service.Stale})
	r.must(err)
	r.add()
	r.await(node, "the replica is quarantined", func(s service.ReplicaStatus) bool { return s.Machine.State == "quarantined" })
}

// beginWithout begins a switch, and returns when all members but one have started the new engine. That one
// waits until the result is called.
func (r *switchRig) beginWithout(slow string) (release func()) {
	r.t.Helper()
	goOn := make(chan struct{})
	hang := func(node string) error {
		if node == slow {
			<-goOn
		}
		return nil
	}
	r.onStart.Store(&hang)
	release = sync.OnceFunc(func() { close(goOn) })
	r.t.Cleanup(release)
	_, err := r.ask(service.SwitchRequest{Engine: "guarded"})
	r.must(err)
	for _, name := range []string{"n1", "n2", "n3"} {
		r.await(name, "the new engine has started", func(s service.ReplicaStatus) bool { return name == slow || s.Era.Next != 0 })
	}
	return release
}

// A quarantined replica takes no snapshot, so the leader does not grant it the half minute that a slow one gets.
func TestSwitchFinishesWithoutAQuarantinedReplica_extended(t *testing.T) {
	for what, bad := range map[string]string{"leader": "n1", "follower": "n2"} {
		t.Run(what, func(t *testing.T) {
			switching(t, fickleKV, func(t *testing.T, r *switchRig) {
				r.lead("n1")
				release := r.beginWithout("n3")
				r.quarantine(bad)
				stop := r.load()
				release()
				ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
				defer cancel()
				_, err := r.admin().SwitchEngine(ctx, "g", service.SwitchRequest{Engine: "guarded", Wait: true})
				stop()
				r.must(err)
				r.must(r.admin().Rebuild(t.Context(), "g", bad))
				r.settle()
			})
		})
	}
}

func TestSwitchIsCalledOffForAQuarantinedReplica(t *testing.T) {
	switching(t, fickleKV, func(t *testing.T, r *switchRig) {
		r.lead("n1")
		r.beginWithout("n3")
		r.quarantine("n3")
		eventually.NoError(t, "the switch is called off for that reason", func() error {
			if s, err := r.admin().GroupStatus(t.Context(), "g"); err != nil || !strings.Contains(s.CalledOff, "n3 cannot start the new engine: it is quarantined") {
				return fmt.Errorf("%v, %+v", err, s.Eras)
			}
			return nil
		})
	})
}
