package diarchy

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

func TestNoTokenUsesTheProgramsSession(t *testing.T) {
	ctx := t.Context()
	n, err := Open(ctx, Config{Name: "n1", Dir: t.TempDir(), Gossip: "127.0.0.1:0", Nodes: 1, Machines: map[string]fsm.Factory{
		"kv": func(context.Context) (fsm.Machine, error) { return kv.New(), nil },
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	g, err := n.openGroup(ctx, GroupSpec{Name: "orders", Machine: "kv"})
	if err != nil {
		t.Fatal(err)
	}
	s, err := g.open(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Framework().CloseSessionAs(ctx, "orders", s.id, service.OwnerOf("ann")); !errors.Is(err, engine.ErrDenied) {
		t.Errorf("a token closes the session: %v", err)
	}
}
