// Package operation lists the operations that are in progress on a group, and has the table of which exclude each other.
//
// It is not a lock, and stores nothing: it reads records that may be out of date. The catalogue and the group's log refuse
// whatever would be unsafe. The table lets callers wait or explain, without an attempt.
package operation

import (
	"slices"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A Kind is the name of an operation in messages.
type Kind string

// The operations. A restore is none of them: it is one entry in the group's log, and excludes nothing.
const (
	None Kind = ""
	// Move is a change of members for an operator, a repair or a standby. Once begun, an Improvement is a Move too.
	Move Kind = "move"
	// Improvement is a move for the sake of zones, size or balance.
	Improvement   Kind = "improvement"
	EngineSwitch  Kind = "switch"
	TakeOver      Kind = "take-over"
	Upgrade       Kind = "upgrade" // of the state machine, as in a deploy, and its trial
	LeaderBalance Kind = "balancing of leaders"
)

// waitsFor has the operations that must end before another begins. An upgrade and a take-over wait for none.
var waitsFor = map[Kind][]Kind{
	Move:          {EngineSwitch, Move, TakeOver},
	EngineSwitch:  {EngineSwitch, Move, TakeOver},
	Improvement:   {EngineSwitch, Move, TakeOver, Upgrade}, // it could remove the leader that runs the upgrade
	LeaderBalance: {EngineSwitch, Upgrade},                 // the next leader would begin their work again
}

// Blocker returns the operation in progress that another has to wait for, or None. With a nil status it judges by the
// catalogue alone.
func Blocker(wanted Kind, g *catalogue.Group, status *service.GroupStatus) Kind {
	for _, k := range waitsFor[wanted] {
		if k.isInProgress(g, status) {
			return k
		}
	}
	return None
}

func (k Kind) isInProgress(g *catalogue.Group, status *service.GroupStatus) bool {
	switch k {
	case Move:
		return g.Move != nil
	case EngineSwitch:
		return g.Switch != nil
	case TakeOver:
		return g.Survivors != nil
	case Upgrade:
		return status != nil && slices.ContainsFunc(status.Replicas, func(r service.ReplicaStatus) bool {
			// A follower that is behind may still be at an upgrade that the group has finished.
			return r.Machine.Trial != nil || r.Machine.Upgrade != nil && r.Node == status.Leader
		})
	}
	return false
}
