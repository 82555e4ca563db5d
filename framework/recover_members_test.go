package framework_test

import (
	"bytes"
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// recoveryBlocker is an engine driver. While its field "shut" is true, its engines refuse
// the command that reports a recovery to the catalogue.
type recoveryBlocker struct {
	engine.Driver
	shut atomic.Bool
	told chan struct{} // gets a value at each refusal
}

func (d *recoveryBlocker) driver() engine.Driver {
	out := d.Driver
	out.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		e, err := d.Driver.New(ctx, c)
		return &blockingEngine{e, d, c.Host}, err
	}
	return out
}

type blockingEngine struct {
	engine.Engine
	d    *recoveryBlocker
	host engine.Host
}

func (e *blockingEngine) Propose(batch []engine.Proposal) {
	heard := batch[:0:0]
	for _, p := range batch {
		if !e.d.shut.Load() || !bytes.Contains(p.Data, []byte(`"op":"incarnation"`)) {
			heard = append(heard, p)
			continue
		}
		e.host.Resolve([]engine.Outcome{{Ref: p.Ref, Err: engine.ErrBusy}})
		select {
		case e.d.told <- struct{}{}:
		default:
		}
	}
	e.Engine.Propose(heard)
}

// The catalogue hears of a recovery some time later. In the meantime, a replica that the
// recovery has excluded must not become a member again: its node would stop it as soon as the
// catalogue knows of the recovery.
func TestMembershipChangeWaitsUntilCatalogueKnowsRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &recoveryBlocker{Driver: newSharedWorld().driver(), told: make(chan struct{})}
		r := newRig(t, d.driver())
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "kept")
		d.shut.Store(true)
		r.stop("n1")
		c := RecoverConfig{
			DataDir: nodes[0].dir, Group: "notes", Peers: []engine.NodeID{"n1"}, AcceptLoss: true,
			Engines: map[string]engine.Driver{"raft": r.driver}, Out: io.Discard,
		}
		if err := RecoverGroup(context.Background(), c); err != nil {
			t.Fatal(err)
		}
		nodes[0] = r.start("n1")
		r.propose(nodes[0], "notes", "after")
		added := make(chan error, 1)
		go func() {
			added <- nodes[0].ChangeMembership(r.ctx(20*time.Second), "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n2"})
		}()
		for range 10 {
			select {
			case <-d.told:
			case err := <-added:
				t.Fatalf("a replica from before the recovery was added to the group: %v", err)
			}
		}
		d.shut.Store(false)
		if err := <-added; err != nil {
			t.Fatal(err)
		}
		if err := nodes[0].ChangeMembership(r.ctx(20*time.Second), "notes", service.ChangeRequest{Op: engine.Promote, Node: "n2"}); err != nil {
			t.Fatal(err)
		}
		r.eventually("the new member has everything", func() bool {
			a, err := nodes[1].Query(r.ctx(time.Second), "notes", service.ReadQuery{Consistency: service.Stale})
			return err == nil && string(a.Value) == "kept after"
		})
	})
}
