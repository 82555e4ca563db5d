package run

import (
	"fmt"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
)

// writeState puts the goroutines into the trace, and the state of each node and replica.
func writeState(w *world.World) {
	var stacks strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // this form lists equal stacks once
	for _, c := range w.Computers {
		// A node that is stuck may hold a lock that its status needs.
		answered := make(chan struct{})
		go func() { defer close(answered); writeNode(w, c) }()
		select {
		case <-answered:
		case <-time.After(time.Second):
			w.Trace.Printf(trace.State, c.Name, "does not tell the rest of its state; see the goroutines")
		}
	}
	w.Trace.Printf(trace.Stacks, "", "%s", stacks.String())
}

func writeNode(w *world.World, c *world.Computer) {
	say := func(format string, args ...any) { w.Trace.Printf(trace.State, c.Name, format, args...) }
	switch p := c.Process(); {
	case p == nil && c.Failure() != nil:
		say("has exited: %v", c.Failure())
	case p == nil && c.Enabled():
		say("is held down by a step")
	case p == nil:
		say("is switched off")
	case p.Agent() == nil:
		say("is starting")
	default:
		node := p.Agent().Node()
		say("runs as %s", node.ID())
		for _, group := range node.Self().Groups {
			if s, err := node.LocalStatus(group); err == nil {
				say("  %s: %s", group, replicaState(s))
			}
		}
	}
}

func replicaState(s service.ReplicaStatus) string {
	text := fmt.Sprintf("%s, %s, term %d, leader %q; log %d-%d, snapshot %d, committed %d, applied %d, command %d; machine %s",
		s.Role, s.Suffrage, s.Term, s.Leader, s.First, s.Last, s.Snapshot, s.Commit, s.Applied, s.Number, s.Machine.State)
	if s.Era != (service.EraStatus{}) {
		text += fmt.Sprintf("; era %+v", s.Era)
	}
	for _, problem := range []string{s.Err, s.Warning, s.Machine.Err} {
		if problem != "" {
			text += "; " + problem
		}
	}
	return text
}
