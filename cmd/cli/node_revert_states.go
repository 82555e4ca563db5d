package cli

import (
	"context"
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

// warnOfLostReverts names the groups that need a node, given by name or id, for 'group revert'. It leaves a cluster
// that does not answer to its caller's next request.
func (t *target) warnOfLostReverts(ctx context.Context, w io.Writer, node string) {
	ctx, cancel := context.WithTimeout(ctx, min(t.timeout, revertSearchWithin))
	defer cancel()
	h, err := t.clusterHealth(ctx)
	i := slices.IndexFunc(h.Nodes, func(n service.NodeHealth) bool { return n.Name == node || string(n.ID) == node })
	if err != nil || i < 0 || !h.Nodes[i].Reachable {
		return
	}
	name, warnings, slots := h.Nodes[i].Name, make([]string, len(h.Groups)), make(chan struct{}, revertSearchWidth)
	var asking sync.WaitGroup
	for i, g := range h.Groups {
		if !slices.ContainsFunc(g.Replicas, func(r service.ReplicaSummary) bool { return r.Name == name }) {
			continue
		}
		slots <- struct{}{}
		asking.Go(func() {
			defer func() { <-slots }()
			s, _ := t.Group(g.Name).Status(ctx)
			warnings[i] = lostRevert(g.Name, s.GetReplicas(), name)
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
}

// lostRevert returns a warning if a node has one of the last two copies of the state from before a group's upgrade, or "".
func lostRevert(group string, replicas []*pb.ReplicaStatus, node string) string {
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
		return ""
	case len(others) == 1:
		return fmt.Sprintf("without %s, one copy is left of the state that 'diarchy group revert %s' returns to. "+advice, node, group, others[0])
	}
	return fmt.Sprintf("%s has the last copy of the state that 'diarchy group revert %s' returns to. "+advice, node, group, own)
}
