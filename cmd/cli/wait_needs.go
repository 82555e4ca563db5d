package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

// This file has the waits that several commands share.

// A need is what a long call cannot end without. A node says little of such work, so it counts as advancing while the need is met.
type need struct {
	group string
	isMet func(*pb.GroupStatusResponse) bool
	lacks string // as in a sight
}

// leaderOfGroup takes only the leader's own word, because other replicas may still name one that has gone.
func leaderOfGroup(group string) need {
	leads := func(r *pb.ReplicaStatus) bool { return r.GetRole() == engine.RoleLeader.String() }
	isMet := func(s *pb.GroupStatusResponse) bool { return slices.ContainsFunc(s.GetReplicas(), leads) }
	return need{group, isMet, "group " + group + " has had no leader"}
}

func leaderRuns(g service.GroupSummary) bool {
	away := []service.Condition{service.Unreachable, service.Stopped, service.Starting}
	return slices.ContainsFunc(g.Replicas, func(r service.ReplicaSummary) bool { return r.Name == g.Leader && !slices.Contains(away, r.Condition) })
}

func anyAnswer(group string) need {
	return need{group: group, isMet: func(*pb.GroupStatusResponse) bool { return true }}
}

func (t *target) lookAt(ctx context.Context, n need) sight {
	switch s, err := t.Group(n.group).Status(ctx); {
	case err != nil && (ctx.Err() != nil || slices.Contains(noAnswer, client.CodeOf(err))):
		return sight{lacks: "no node has answered"}
	case err == nil && !n.isMet(s):
		return sight{lacks: n.lacks}
	}
	return sight{} // a token may be allowed the call and not the status
}

var noAnswer = []string{pb.CodeUnavailable, pb.CodeDeadline, pb.CodeStopped, pb.CodeNoQuorum}

// needing runs a wait whose progress is a need.
func (t *target) needing(ctx context.Context, n need, w wait, call func(context.Context) error) error {
	if w.look == nil {
		w.look = func(ctx context.Context) sight { return t.lookAt(ctx, n) }
	}
	err := w.run(ctx, call)
	if isStalled(err) {
		return fmt.Errorf("%w: see 'diarchy group status %s'", err, n.group)
	}
	return err
}

// whileMet runs a call that takes as long as a group's state needs. The client retries such a call for ever, so it is ended when
// its need has not been met for the timeout. A timeout that the user has given limits the whole call.
func (t *target) whileMet(ctx context.Context, n need, call func(context.Context) error) error {
	if t.given > 0 {
		return wait{limit: t.given}.run(ctx, call)
	}
	return t.needing(ctx, n, wait{patience: t.timeout}, call)
}

// whileAnswering is whileMet for a call that needs one replica. It does not begin while that is away: a rebuild would quarantine
// it, and then fail.
func (t *target) whileAnswering(ctx context.Context, group, node string, call func(context.Context) error) error {
	// The call itself refuses a node without a replica.
	answers := need{group, func(s *pb.GroupStatusResponse) bool {
		return !slices.ContainsFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool {
			return (r.GetName() == node || r.GetNode() == node) && !r.GetReachable()
		})
	}, "node " + node + " has not answered"}
	var last sight
	first := wait{patience: t.timeout, look: func(ctx context.Context) sight { last = t.lookAt(ctx, answers); return last }}
	if err := first.until(ctx, func() bool { return last.lacks == "" }); isStalled(err) {
		return fmt.Errorf("node %s does not answer, so nothing was begun: see 'diarchy group status %s'", node, group)
	} else if err != nil {
		return err
	}
	return t.whileMet(ctx, answers, call)
}

// whileTransferring runs a call that reads or writes "data". Only a timeout that the user has given ends it: when for so long no
// byte has moved, and its need has not been met.
func (t *target) whileTransferring(ctx context.Context, n need, data *counted, call func(context.Context) error) error {
	var moved atomic.Bool
	data.report = func(int64) { moved.Store(true) }
	w := wait{patience: t.given, look: func(ctx context.Context) sight {
		if s := t.lookAt(ctx, n); !moved.Swap(false) {
			return s
		}
		return sight{}
	}}
	return t.needing(ctx, n, w, call)
}

// whileAnyGroupLeads runs work on many groups, each of which would wait for its leader in turn. Only a timeout that the user has given ends it.
func (t *target) whileAnyGroupLeads(ctx context.Context, call func(context.Context) error) error {
	system := leaderOfGroup(service.SystemGroup)
	return t.needing(ctx, system, wait{patience: t.given, look: func(ctx context.Context) sight {
		s := t.lookAt(ctx, system)
		if s.lacks != system.lacks {
			return s
		}
		h, _ := t.askHealth(ctx) // without an answer, no leader is known
		if slices.ContainsFunc(h.Groups, leaderRuns) {
			return sight{}
		}
		return sight{lacks: "no group has had a leader"}
	}}, call)
}

// movesEvery is long, because each look asks all nodes about all groups.
const movesEvery = 5 * time.Second

// moveTimeMax stands for no limit, because a node gives a call without a deadline one of its own.
const moveTimeMax = 7 * 24 * time.Hour

// whileMoving runs a call that moves replicas of a group, or with "" of any groups, and shows the moves that are under way or
// waiting. A timeout that the user has given limits the call. Otherwise it runs for as long as a move advances.
func (t *target) whileMoving(ctx context.Context, cmd *cobra.Command, group string, move func(context.Context) error) error {
	w := wait{limit: t.given, every: movesEvery, out: stagesTo(cmd), look: func(ctx context.Context) sight {
		h, _ := t.clusterHealth(ctx) // the call itself reports failures
		return sightOfMoves(h, group)
	}}
	if t.given == 0 {
		w.limit, w.patience = moveTimeMax, t.timeout
	}
	err := w.run(ctx, move)
	if isStalled(err) && group != "" {
		return fmt.Errorf("%w: the cluster continues a move that has begun, see 'diarchy group status %s'", err, group)
	}
	return err
}

// stepWhileMoving is whileMoving for a step of a drain or a rebalance. These can be repeated, so after a stall a short
// call lets the node say what it is waiting for.
func (t *target) stepWhileMoving(ctx context.Context, cmd *cobra.Command, step func(context.Context) error) error {
	err := t.whileMoving(ctx, cmd, "", step)
	if !isStalled(err) {
		return err
	}
	if why := (wait{limit: lookTimeMin}).run(ctx, step); why != nil {
		return fmt.Errorf("%w: %s", err, why.Error()) // only the first call knows what may have happened
	}
	return nil
}

func sightOfMoves(h service.ClusterHealth, group string) sight {
	s := sight{lacks: "no move has made progress", stage: problemsNamed(h, "moving", "move-waits")}
	for _, g := range h.Groups {
		if g.Name == service.SystemGroup && !leaderRuns(g) { // every step needs it
			return sight{lacks: leaderOfGroup(g.Name).lacks, stage: s.stage}
		}
		if g.Health.MoveAdvances && (group == "" || g.Name == group) {
			s.lacks = ""
		}
	}
	return s
}

func problemsNamed(h service.ClusterHealth, names ...string) string {
	var texts []string
	for _, p := range h.Problems {
		if slices.Contains(names, p.Name) && len(p.Groups) > 0 {
			texts = append(texts, someOf(p.Groups)+": "+p.Text)
		}
	}
	return strings.Join(texts, "; ")
}

// stagesTo returns nil if the output is for a program.
func stagesTo(cmd *cobra.Command) io.Writer {
	if jsonOutput(cmd) {
		return nil
	}
	return cmd.ErrOrStderr()
}
