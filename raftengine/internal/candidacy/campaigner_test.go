package candidacy

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
	"github.com/hashicorp/raft"
)

// follower is a Replica that has a leader.
type follower struct {
	Replica
	members Members
}

func (f *follower) Members() Members { return f.members }
func (*follower) HasLeader() bool    { return true }

func TestWhileLeavingRunsOnceAndUntilTheCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &follower{members: Members{Previous: []raft.Server{{ID: "n1"}}}}
		c := &Campaigner{Replica: f, ID: "n1", Election: time.Second}
		if !c.ClaimLeaving() || c.ClaimLeaving() {
			t.Error("it must be claimed once")
		}
		f.members.IsCommitted = true
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if c.WhileLeaving(ctx); ctx.Err() != nil || c.ClaimLeaving() {
			t.Error("it goes on after the commit")
		}
	})
}
