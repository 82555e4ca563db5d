package registration

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// registrar returns that of node "new", which wants the name n1. It has no client of the catalogue, and must not need one.
func registrar(s *catalogue.State, members ...service.NodeInfo) *Registrar {
	log := slog.New(slog.DiscardHandler)
	c := Config{ID: "new", Name: "n1", Views: view.NewLatest(), Running: context.Background(), Changed: notify.New(), Log: log}
	dir := datadir.InMemory(log)
	if err := dir.Lock(); err != nil {
		panic(err)
	}
	c.Identity = identity.New(identity.Config{Dir: dir, Changed: c.Changed})
	c.Gossip = gossip.New(gossip.Config{ID: c.ID, Members: func() []service.NodeInfo { return members }})
	s.Number, s.Cluster = 1, engine.UUID{1}
	c.Views.Offer(0, s)
	return New(c)
}

func register(t *testing.T, rg *Registrar) error {
	t.Helper()
	if err := rg.cfg.Identity.Adopt(t.Context(), engine.UUID{1}, nil, 0); err != nil {
		t.Fatal(err)
	}
	rg.Register(t.Context())
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	return rg.Await(ended)
}

func TestListedNodeIsRegistered(t *testing.T) {
	if err := register(t, registrar(&catalogue.State{Nodes: []catalogue.Node{{ID: "new", Name: "n1"}}})); err != nil {
		t.Error(err)
	}
}

func TestNameOfALiveNodeIsNotTaken(t *testing.T) {
	for _, status := range []string{"alive", "suspect"} {
		rg := registrar(&catalogue.State{Nodes: []catalogue.Node{{ID: "old", Name: "n1"}}}, service.NodeInfo{ID: "old", Status: status})
		if err := register(t, rg); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("its owner is %s: %v", status, err)
		}
	}
}
