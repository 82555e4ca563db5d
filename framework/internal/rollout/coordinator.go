package rollout

import (
	"context"
	"log/slog"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/builds"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
)

// Config is what a Coordinator needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID   engine.NodeID
	Name string

	Views     *view.Latest
	Others    *peercalls.Nodes
	Survey    *survey.Surveyor
	Catalogue *metadata.Client
	Builds    *builds.Registry

	// Limits raises the limits of a group to those of a backup.
	Limits service.Service
	Log    *slog.Logger
}

// A Coordinator runs the operations for the groups that its node leads. It is safe for concurrent use.
type Coordinator struct {
	cfg Config

	suspending sync.Map // has the ids of the groups in which a follower may be suspended (restore.go)
}

// New returns a Coordinator.
func New(c Config) *Coordinator { return &Coordinator{cfg: c} }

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
func (co *Coordinator) everyMember(ctx context.Context, id engine.UUID, members engine.Membership, f func(engine.NodeID) error) (late []engine.NodeID, refusal *memberError) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	reached := co.cfg.Survey.AskReplicas(ctx, id, peercalls.MemberIDs(members))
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
				co.cfg.Log.Warn("a member is not available now and will catch up later", "member", m.ID, "err", err)
				late = append(late, m.ID)
				return
			}
			refusal = &memberError{co.cfg.Views.Get().NodeName(m.ID), err}
		})
	}
	wg.Wait()
	return late, refusal
}
