package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

// The search for these warnings must not hold up a rollout.
const (
	revertSearchWithin = 5 * time.Second
	revertSearchWidth  = 16
)

// keepReverts refuses a drain that could remove the last copy of a state that 'group revert' returns to.
func (t *target) keepReverts(ctx context.Context, w io.Writer, node string, acceptsLoss bool) error {
	within := t.timeout
	if acceptsLoss {
		within = min(within, revertSearchWithin)
	}
	if t.warnOfLostReverts(ctx, w, node, within) && !acceptsLoss {
		return errors.New("the node was not drained, because 'diarchy group revert' may need a file that only it has: " +
			"see the warning, and add --i-accept-loss once you have copied the file or no longer need it")
	}
	return nil
}

// warnOfLostReverts names the groups that need a node, given by name or id, for 'group revert', and reports whether
// it may have a last copy. It leaves a cluster that does not answer to its caller's next request.
func (t *target) warnOfLostReverts(ctx context.Context, w io.Writer, node string, within time.Duration) (mayHaveLast bool) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	h, err := t.clusterHealth(ctx)
	i := slices.IndexFunc(h.Nodes, func(n service.NodeHealth) bool { return n.Name == node || string(n.ID) == node })
	if err != nil || i < 0 || !h.Nodes[i].Reachable {
		return false
	}
	name, warnings, slots := h.Nodes[i].Name, make([]string, len(h.Groups)), make(chan struct{}, revertSearchWidth)
	isLast := make([]bool, len(h.Groups))
	var asking sync.WaitGroup
	for i, g := range h.Groups {
		if !slices.ContainsFunc(g.Replicas, func(r service.ReplicaSummary) bool { return r.Name == name }) {
			continue
		}
		slots <- struct{}{}
		asking.Go(func() {
			defer func() { <-slots }()
			s, _ := t.Group(g.Name).Status(ctx)
			warnings[i], isLast[i] = lostRevert(g.Name, s.GetReplicas(), name)
		})
	}
	asking.Wait()
	for _, text := range warnings {
		if text != "" {
			fmt.Fprintln(w, "warning:", text)
		}
	}
	if ctx.Err() != nil {
		fmt.Fprintf(w, "warning: not every group has said in time whether 'diarchy group revert' needs a file on %s\n", name)
	}
	return ctx.Err() != nil || slices.Contains(isLast, true)
}

// lostRevert returns a warning if a node has one of the last two copies of the state from before a group's upgrade, or "".
func lostRevert(group string, replicas []*pb.ReplicaStatus, node string) (warning string, isLast bool) {
	var own string
	var others []string
	for _, r := range replicas {
		switch file := r.GetMachine().GetKept().GetFile(); {
		case file == "" || !r.GetReachable():
		case r.GetName() == node:
			own = node + ":" + file
		default:
			others = append(others, r.GetName()+":"+file)
		}
	}
	const advice = "To keep it, copy %s into the same group's directory on a member that stays: see docs/developing/rollback.md"
	switch {
	case own == "" || len(others) > 1:
		return "", false
	case len(others) == 1:
		return fmt.Sprintf("without %s, one copy is left of the state that 'diarchy group revert %s' returns to. "+advice, node, group, others[0]), false
	}
	return fmt.Sprintf("%s has the last copy of the state that 'diarchy group revert %s' returns to. "+advice, node, group, own), true
}
