package migrate

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/examples/migrate/guests"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/raftengine/raftfsm"
)

var options = raftfsm.Options{Name: "guests", Version: "1", CanonicalSnapshots: true}

// NewMachine wraps a new FSM for each call.
func NewMachine(context.Context) (fsm.Machine, error) {
	return raftfsm.New(new(guests.List), options)
}

// After is one server of the guest list on Diarchy. Every server serves.
type After struct {
	Node  *diarchy.Node
	Group *diarchy.Group[[]byte, int]
}

// StartAfter starts a server, and waits for the others. The addresses are those for gossip.
func StartAfter(ctx context.Context, dir, name, self string, all []string) (*After, error) {
	node, err := diarchy.Open(ctx, diarchy.Config{
		Name: name, Dir: dir, Gossip: self, Join: all, Nodes: len(all),
		Machines: map[string]fsm.Factory{"guests": NewMachine},
	})
	if err != nil {
		return nil, err
	}
	group, err := diarchy.OpenGroup[[]byte, int](ctx, node, diarchy.GroupSpec{Name: "guests", Replicas: len(all)})
	if err != nil {
		return nil, errors.Join(err, node.Close())
	}
	return &After{node, group}, nil
}

// Add puts a guest on the list, and returns the guest's number.
func (s *After) Add(ctx context.Context, name string) (int, error) {
	return s.Group.Propose(ctx, []byte(name))
}

// Names returns the list.
func (s *After) Names(ctx context.Context) ([]string, error) {
	return diarchy.Read(ctx, s.Group, (*guests.List).Names)
}
