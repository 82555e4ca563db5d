package dev

import (
	"context"
	"fmt"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const stopsEvery = time.Second

// reportStops prints why replicas of a group have stopped, until ctx ends. Their nodes keep running, and
// the group may too, so nothing else would show it.
func (r *Run) reportStops(ctx context.Context, group string) {
	said := stops{}
	for notify.Sleep(ctx, stopsEvery) {
		if s, err := r.cluster.Status(ctx, group); err == nil && ctx.Err() == nil {
			fmt.Fprint(r.Out, said.update(r.Command, group, s.GetReplicas()))
		}
	}
}

// stops has the names of the nodes whose replicas were reported as stopped.
type stops map[string]bool

// update returns a text for the replicas that have stopped or recovered since the last call.
func (said stops) update(command, group string, replicas []*pb.ReplicaStatus) (text string) {
	for _, r := range replicas {
		switch name := r.GetName(); {
		case r.GetCondition() == "stopped" && !said[name]:
			said[name] = true
			text += fmt.Sprintf("the replica of %s on %s has stopped: %s\n  see: %s group status %[1]s\n", group, name, r.GetError(), command)
		case r.GetCondition() == "fit" && said[name]:
			delete(said, name)
			text += fmt.Sprintf("the replica of %s on %s runs again\n", group, name)
		}
	}
	return text
}
