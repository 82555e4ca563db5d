package paxos

import (
	"math/rand/v2"
	"testing"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// emptyReplica records the last message.
type emptyReplica struct {
	protocol.Env
	commit uint64
	sent   any
}

func (*emptyReplica) State() protocol.State         { return protocol.State{} }
func (*emptyReplica) SetState(protocol.State)       {}
func (*emptyReplica) Commit(uint64)                 {}
func (*emptyReplica) Rand() *rand.Rand              { return rand.New(rand.NewPCG(1, 1)) }
func (e *emptyReplica) Committed() uint64           { return e.commit }
func (e *emptyReplica) Install(s protocol.Snapshot) { e.commit = s.Index }
func (e *emptyReplica) Send(_ protocol.ID, m any)   { e.sent = m }

// The old leader would count the replica for its own values at these indexes. That takes five
// replicas and a rare order of events, which Explore does not reach.
func TestSnapshotOfANewerBallotRejectsTheOldLeader(t *testing.T) {
	env := &emptyReplica{}
	r := Spec.New(env)
	r.StepSnapshot(2, Snapshot{Ballot: 7}, protocol.Snapshot{Index: 3, Term: 7})
	r.Step(1, Accept{Ballot: 1, After: 3})
	if env.sent != any(Reject{Ballot: 7}) {
		t.Errorf("the old leader gets %#v", env.sent)
	}
}
