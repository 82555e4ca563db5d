package framework

import (
	"context"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/service"
)

// coordinator is the part of a node that runs, for a group that the node leads, the operations in
// which the other members take part: a restore (node_backup.go), another machine (node_upgrade.go)
// and a rebuild (node_rebuild.go).
type coordinator struct {
	nodeEnv
	survey    *survey
	catalogue *catalogueClient
	depot     *depot
	limits    service.LimitSetter

	suspending sync.Map // has the ids of the groups in which a follower may be suspended (node_stage.go)
}

// memberError is the refusal of one member.
type memberError struct {
	node string
	error
}

// refusedBy quotes a node's reason for refusing an operation that has not begun.
func refusedBy(node, verb string, reason error) error {
	const unchanged = "; nothing was changed" // the node may have said so too
	return engine.ErrInvalid.Because("node %s %s: %s"+unchanged, node, verb, strings.TrimSuffix(reason.Error(), unchanged))
}

// everyMember calls f for every other member, in parallel. The result "late" lists the
// members that cannot be reached, or on which f cannot succeed now. The result "refusal" is
// the error of a member that refuses.
func (co *coordinator) everyMember(ctx context.Context, id engine.UUID, members engine.Membership, f func(engine.NodeID) error) (late []engine.NodeID, refusal *memberError) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	reached := co.survey.askAll(ctx, id, memberIDs(members))
	for _, m := range members.Members {
		if m.ID == co.cfg.ID {
			continue
		}
		wg.Go(func() {
			err := error(engine.ErrStopped.Because("it cannot be reached"))
			if _, ok := reached[m.ID]; ok {
				err = f(m.ID)
			}
			if err == nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if code := engine.AsError(err).Code; peer.IsUnreachable(err) || code == engine.CodeStopped || code == engine.CodeMachineDown {
				co.log.Warn("a member is not available now and will catch up later", "member", m.ID, "err", err)
				late = append(late, m.ID)
				return
			}
			refusal = &memberError{co.views.Get().NodeName(m.ID), err}
		})
	}
	wg.Wait()
	return late, refusal
}

func memberIDs(m engine.Membership) []engine.NodeID {
	ids := make([]engine.NodeID, len(m.Members))
	for i := range m.Members {
		ids[i] = m.Members[i].ID
	}
	return ids
}
