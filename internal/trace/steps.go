package trace

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// step is a diagram.Step with the event that began it.
type step struct {
	diagram.Step
	event *Event
}

// messageKey is equal at both ends of a message.
type messageKey struct {
	from, to, name string
	term           engine.Term
	index, seq     uint64
}

// steps joins the ends of messages and of writes. It goes back in time, so that an arrival belongs to the latest
// equal message before it, and not to an earlier one that was lost.
func (r *Recording) steps() []step {
	var out []step
	arrivals, syncs := map[messageKey][]int64{}, map[string][]*Event{}
	for i := range slices.Backward(r.Events) {
		e := &r.Events[i]
		peer := cmp.Or(r.names[e.Peer], string(e.Peer))
		s := diagram.Step{Node: e.Node, At: r.micros(e.At), Text: e.Name, Purpose: string(e.Purpose)}
		switch e.Kind {
		case engine.TraceReceived:
			key := messageKey{peer, e.Node, e.Name, e.Term, e.Index, e.Seq}
			arrivals[key] = append(arrivals[key], e.At)
			continue
		case engine.TraceSynced:
			syncs[e.Node] = append(syncs[e.Node], e)
			continue
		case engine.TraceSent:
			key := messageKey{e.Node, peer, e.Name, e.Term, e.Index, e.Seq}
			s.Kind, s.Peer, s.Unfinished = diagram.Message, peer, len(arrivals[key]) == 0
			if !s.Unfinished {
				s.End, arrivals[key] = r.micros(arrivals[key][0]), arrivals[key][1:]
			}
		case engine.TraceWrite:
			s.Kind, s.Text, s.Unfinished = diagram.Sync, "syncs its "+e.Name, true
			if done := firstSync(syncs[e.Node], e.Seq); done != nil {
				s.End, s.Unfinished = r.micros(done.At), false
				s.Text += " (" + diagram.Duration(s.End-s.At) + ")"
			}
		case engine.TraceCommitted:
			s.Kind, s.Text = diagram.Commit, "commits "+commands(e.Commands)
		case engine.TraceRole:
			s.Kind, s.Role, s.Text = diagram.Role, e.Role.String(), "is "+cmp.Or(e.Name, e.Role.String())
		case engine.TraceNote:
			s.Kind, s.Node, s.Text = diagram.Note, e.Node, e.Name
		case Down:
			s.Kind, s.Role = diagram.Fault, diagram.Stopped
			delete(syncs, e.Node) // a new process numbers its writes anew
		case Up:
			s.Kind, s.Role = diagram.Note, engine.RoleFollower.String()
		default:
			continue
		}
		out = append(out, step{s, e})
	}
	slices.Reverse(out)
	return withoutRepeatedNotes(out)
}

// firstSync returns the earliest of the events, which are newest first, that makes a write durable.
func firstSync(syncs []*Event, write uint64) *Event {
	for _, e := range slices.Backward(syncs) {
		if e.Seq >= write {
			return e
		}
	}
	return nil
}

// withoutRepeatedNotes removes a note that its node has just made, in the same role.
func withoutRepeatedNotes(all []step) []step {
	last := map[string]string{}
	return slices.DeleteFunc(all, func(s step) bool {
		if s.Kind != diagram.Note && s.Kind != diagram.Role {
			return false
		}
		repeated := last[s.Node] == s.Text
		last[s.Node] = s.Text
		return repeated && s.Kind == diagram.Note
	})
}

func commands(n int) string {
	switch n {
	case 0:
		return "an entry of its own"
	case 1:
		return "1 command"
	}
	return strconv.Itoa(n) + " commands"
}

// scene returns the chosen steps. Of more than "most", it leaves out those in the middle.
func (r *Recording) scene(chosen []step, most int) diagram.Scene {
	out := diagram.Scene{Lanes: r.Lanes}
	left := len(chosen) - most
	for i, s := range chosen {
		switch omitted := i >= most/2 && i < most/2+left; {
		case omitted && i == most/2:
			out.Steps = append(out.Steps, diagram.Step{Kind: diagram.Note, At: s.At, Text: fmt.Sprintf("(%d steps are left out)", left)})
			fallthrough
		case omitted:
			if s.Role != "" {
				out.Steps = append(out.Steps, diagram.Step{Kind: diagram.Role, Node: s.Node, At: s.At, Role: s.Role})
			}
		default:
			out.Steps = append(out.Steps, s.Step)
		}
	}
	return out
}

// stepsMax is the number of steps that a reader can follow.
const stepsMax = 64

// Operation returns the scene of a client's only operation, which began at r.From. For a write it leaves out
// heartbeats, and for a read what replicates earlier writes.
func (r *Recording) Operation(isWrite bool, took time.Duration) diagram.Scene {
	what, unrelated := "read", engine.PurposeReplication
	if isWrite {
		what, unrelated = "write", engine.PurposeHeartbeat
	}
	end := float64(took.Microseconds())
	chosen := []step{{Step: diagram.Step{Kind: diagram.Note, Text: "the client sends the " + what}}}
	for _, s := range r.steps() {
		if s.At > end || s.event.Purpose == unrelated || s.Kind == diagram.Commit && s.Node != r.Leader {
			continue
		}
		if s.Kind == diagram.Message {
			s.Text += fmt.Sprintf(", %d\u00a0B", s.event.Bytes)
		}
		chosen = append(chosen, s)
	}
	chosen = append(chosen, step{Step: diagram.Step{Kind: diagram.Note, At: end, Text: "the client has the result"}})
	return r.scene(chosen, stepsMax)
}

// Chatter is lowest for the scene of an Operation that has the fewest messages which are not part of it, such as periodic
// heartbeats. It counts the leader's messages, and those of the others that answer none of them.
func Chatter(s diagram.Scene) (n int) {
	heard := map[string]float64{}
	for _, step := range s.Steps {
		if step.Kind != diagram.Message {
			continue
		}
		at, isAsked := heard[step.Node]
		if slices.Contains(s.Lanes, diagram.Lane{Node: step.Node, Role: diagram.Leader}) || !isAsked || step.At < at {
			n++
		}
		if _, ok := heard[step.Peer]; !ok && !step.Unfinished {
			heard[step.Peer] = step.End
		}
	}
	return n
}

// Before returns the scene that leads up to a moment, from which its times count back. Of replication it has only the
// last steps, and it has no heartbeats.
func (r *Recording) Before(end time.Time) diagram.Scene {
	all := slices.DeleteFunc(r.steps(), func(s step) bool { return s.event.Purpose == engine.PurposeHeartbeat })
	recent := max(0, len(all)-stepsMax/2)
	earlier := slices.DeleteFunc(slices.Clone(all[:recent]), func(s step) bool {
		return s.event.Purpose == engine.PurposeReplication || s.Kind == diagram.Commit
	})
	out, zero := r.scene(append(earlier, all[recent:]...), 4*stepsMax), r.micros(end.UnixNano())
	for i := range out.Steps {
		out.Steps[i].At -= zero
		out.Steps[i].End -= zero
	}
	return out
}
