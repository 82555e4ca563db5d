package diagram

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/internal/lab/vsrsim"
	"github.com/diarchy/diarchy/internal/trace/diagram"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

const backup = "follower"

var purposes = map[vsr.Kind]string{
	vsr.Prepare: "replication", vsr.PrepareOK: "replication",
	vsr.Commit: "heartbeat", vsr.CommitOK: "heartbeat", vsr.GetReadOp: "heartbeat", vsr.ReadOp: "heartbeat",
	vsr.CheckView: "heartbeat", vsr.ViewOK: "heartbeat",
	vsr.StartViewChange: "election", vsr.DoViewChange: "election", vsr.Notice: "election", vsr.StartView: "election",
	vsr.GetView: "election", vsr.Progress: "election", vsr.HandOver: "election",
}

// scene translates the events between two times.
func (o Options) scene(events []vsrsim.Event, from, to uint64) diagram.Scene {
	arrivals := map[uint64]uint64{} // the first of each message
	for _, e := range slices.Backward(events) {
		if e.Kind == vsrsim.Arrived {
			arrivals[e.ID] = e.At
		}
	}
	out := diagram.Scene{Title: o.Title}
	now := replicas{roles: map[vsr.ID]string{}, paused: map[vsr.ID]string{}}
	first := map[vsr.ID]string{} // the roles when the window begins
	for i := 0; i < len(events) && events[i].At <= to; i++ {
		e := &events[i]
		if e.Replica == 0 {
			continue
		}
		s := now.step(e)
		if e.At < from {
			first[e.Replica] = now.roles[e.Replica]
			continue
		}
		first[e.Replica] = cmp.Or(first[e.Replica], diagram.Stopped)
		if o.isDrawnMessage(e) {
			end, arrived := arrivals[e.ID]
			s.Kind, s.Peer, s.End, s.Unfinished = diagram.Message, name(e.Peer), float64(end), !arrived
			s.Text, s.Purpose = e.Message.String(), purposes[e.Message]
		}
		if s.Text != "" || s.Role != "" {
			out.Steps = append(out.Steps, s)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(first)) {
		out.Lanes = append(out.Lanes, diagram.Lane{Node: name(id), Role: first[id]})
	}
	return out
}

func name(id vsr.ID) string { return fmt.Sprintf("r%d", id) }

// replicas follows the roles through a run. The map "paused" has those from before a pause.
type replicas struct{ roles, paused map[vsr.ID]string }

// step returns an event as a step, but for the arrow of a message.
func (r replicas) step(e *vsrsim.Event) diagram.Step {
	s := diagram.Step{Kind: diagram.Role, Node: name(e.Replica), At: float64(e.At)}
	switch e.Kind {
	case vsrsim.Started:
		s.Role, s.Text = backup, "starts"
	case vsrsim.Crashed:
		s.Kind, s.Role, s.Text = diagram.Fault, diagram.Stopped, "crashes"
	case vsrsim.Wiped:
		s.Kind, s.Role, s.Text = diagram.Fault, diagram.Stopped, "loses its disk"
	case vsrsim.Left:
		s.Kind, s.Role, s.Text = diagram.Fault, diagram.Stopped, "stays broken"
	case vsrsim.Paused:
		r.paused[e.Replica] = r.roles[e.Replica]
		s.Kind, s.Role, s.Text = diagram.Fault, diagram.Stopped, "is paused"
	case vsrsim.Resumed:
		s.Role, s.Text = r.paused[e.Replica], "is resumed"
	case vsrsim.InView:
		s.Role, s.Text = roleIn(e.Phase), fmt.Sprintf("is in view %s: %s", e.View, e.Phase)
	case vsrsim.Committed:
		s.Kind, s.Text = diagram.Commit, fmt.Sprintf("commits op %d", e.Op)
	case vsrsim.Installed:
		s.Kind, s.Text = diagram.Note, "installs a snapshot"
	case vsrsim.Sent:
		if r.roles[e.Replica] == backup && (e.Message == vsr.Prepare || e.Message == vsr.Commit || e.Message == vsr.StartView) {
			s.Role = diagram.Leader
		}
	}
	r.roles[e.Replica] = cmp.Or(s.Role, r.roles[e.Replica])
	return s
}

func roleIn(p vsr.Phase) string {
	switch p {
	case vsr.Normal:
		return backup
	case vsr.Retired, vsr.Halted:
		return diagram.Stopped
	}
	return diagram.Candidate
}
