package replica

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// This file is the gate: every answer of this replica passes it. There are two questions. Can what the replica has
// executed be trusted (life.State.Refusal)? And, if an answer must include all that the group has
// acknowledged, does the replica speak for the group (confirmLeader)?

// checkGate returns why this replica may not answer a request now, or nil.
func (s *shared) checkGate(r life.Request) error { return s.life().Refusal(r) }

// A pass is a life.Pass, with the replica that checks it.
type pass struct {
	replica *shared
	life.Pass
}

func (s *shared) passFor(r life.Request) pass { return pass{s, s.life().PassFor(r)} }

func (p pass) check() error { return p.replica.life().RefusalOf(p.Pass) }

// isDistrusted is life.State.IsDistrusted for the present state.
func (s *shared) isDistrusted() bool { return s.life().IsDistrusted() }

// confirmLeader returns a position that includes every command that was answered before the call. It needs no machine.
// A quorum confirms this leader. But the members that a recovery has left behind may be a quorum too, so the node
// must vouch for the replica first.
func (m *member) confirmLeader(ctx context.Context) (engine.Position, error) {
	if _, ok := m.cfg.now(); !ok {
		return 0, m.notYet()
	}
	return m.consensus.awaitReadIndex(ctx)
}

// notYet is the refusal while GroupConfig.ClusterTime forbids requests.
func (m *member) notYet() error {
	if err := m.consensus.mustLead(); err != nil {
		return err
	}
	return engine.ErrNotLeader.Because("this node must first hear from the others that its clock is right and that the group was not recovered without it; "+
		"retry, and if this lasts see 'diarchy group status %s'", m.cfg.Identity.Name)
}
