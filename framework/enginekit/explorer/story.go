package explorer

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// story tells a run in words and as a diagram. The methods of a nil story do nothing.
type story struct {
	setup
	events []told
	// The time of a step is the number of its event. A message is unfinished until it arrives.
	steps []diagram.Step
}

// told is an event in words.
type told struct {
	at              protocol.ID
	text            string
	writes, effects []string
	// sent has the receivers of each type of message.
	sent [][]string
}

func newStory(s setup) *story { return &story{setup: s} }

// add adds a step. Steps of one event keep their order.
func (s *story) add(kind diagram.Kind, at protocol.ID, text string) *diagram.Step {
	s.steps = append(s.steps, diagram.Step{Kind: kind, Node: name(at), At: s.now(), Text: text})
	return &s.steps[len(s.steps)-1]
}

func (s *story) now() float64 { return float64(len(s.events)) + float64(len(s.steps))/1e6 }

// begin begins an event, which the diagram shows as a note.
func (s *story) begin(at protocol.ID, text string) {
	if s != nil {
		s.events = append(s.events, told{at: at, text: text})
		s.add(diagram.Note, at, text)
	}
}

func (s *story) propose(at protocol.ID, batch []engine.Proposal) {
	if s == nil {
		return
	}
	text := "gets the command"
	if len(batch) > 1 {
		text += "s"
	}
	for _, p := range batch {
		text += " " + string(p.Data)
	}
	s.begin(at, text)
}

func (s *story) handOver(at, to protocol.ID) {
	if to == protocol.None {
		s.begin(at, "begins to transfer leadership")
		return
	}
	s.begin(at, "begins to transfer leadership to "+name(to))
}

// waited gives the current event its text.
func (s *story) waited(ticks int) {
	if s == nil {
		return
	}
	text := fmt.Sprintf("waits %d ticks", ticks)
	if ticks == 1 {
		text = "waits 1 tick"
	}
	s.events[len(s.events)-1].text = text
	s.steps[slices.IndexFunc(s.steps, func(step diagram.Step) bool { return int(step.At) == len(s.events) })].Text = text
}

func (s *story) cutPower(at protocol.ID, losesWrite bool) {
	if s == nil {
		return
	}
	text := "loses power, and restarts"
	if losesWrite {
		text += " without its unsynced write"
	}
	s.events = append(s.events, told{at: at, text: text})
	s.add(diagram.Fault, at, text)
}

func (s *story) effect(kind diagram.Kind, at protocol.ID, text string) *diagram.Step {
	if len(s.events) > 0 {
		e := &s.events[len(s.events)-1]
		e.effects = append(e.effects, text)
	}
	return s.add(kind, at, text)
}

func (s *story) note(at protocol.ID, text string) {
	if s != nil {
		s.effect(diagram.Note, at, text)
	}
}

// write tells the changes of the log. The diagram leaves them out.
func (s *story) write(r *node.Record) {
	if s == nil || len(s.events) == 0 {
		return
	}
	e := &s.events[len(s.events)-1]
	r.Changes(func(index uint64, entry protocol.Entry) {
		e.writes = append(e.writes, fmt.Sprintf("stores %s at index %d", format(reflect.ValueOf(entry)), index))
	}, func(after uint64) {
		e.writes = append(e.writes, fmt.Sprintf("removes the entries after index %d", after))
	})
}

func (s *story) status(at protocol.ID, was, now node.Status) {
	if s == nil || was.Role == now.Role && was.Term == now.Term {
		return
	}
	if last := len(s.steps) - 1; len(s.events) > 0 && s.steps[last].Kind == diagram.Role && int(s.steps[last].At) == len(s.events) {
		e := &s.events[len(s.events)-1] // that role lasted only until a sync
		s.steps, e.effects = s.steps[:last], e.effects[:len(e.effects)-1]
	}
	s.effect(diagram.Role, at, fmt.Sprintf("is %s in term %d", now.Role, now.Term)).Role = now.Role.String()
}

func (s *story) commit(at protocol.ID, all []node.Committed) {
	if s == nil {
		return
	}
	for _, c := range all {
		text := fmt.Sprintf("commits %s at index %d", valueName(c.Value), c.Index)
		if c.IsSnapshot {
			text = fmt.Sprintf("loads the snapshot at index %d", c.Index)
		}
		s.effect(diagram.Commit, at, text)
	}
}

func (s *story) send(m *message) {
	if s == nil {
		return
	}
	m.step = len(s.steps)
	step := s.add(diagram.Message, m.from, "")
	step.Peer, step.Unfinished, step.Purpose = name(m.To), true, string(m.Purpose())
	if len(s.events) == 0 {
		return
	}
	e := &s.events[len(s.events)-1]
	i := slices.IndexFunc(e.sent, func(names []string) bool { return names[0] == m.Name })
	if i < 0 {
		i, e.sent = len(e.sent), append(e.sent, []string{m.Name})
	}
	if !slices.Contains(e.sent[i][1:], name(m.To)) {
		e.sent[i] = append(e.sent[i], name(m.To))
	}
}

func (s *story) receive(m *message, body any) {
	if s == nil {
		return
	}
	text := format(reflect.ValueOf(body))
	if m.Snapshot != nil {
		text += fmt.Sprintf(" with the snapshot at index %d", m.Snapshot.Index)
	}
	s.events = append(s.events, told{at: m.To, text: "gets " + text + " from " + name(m.from)})
	step := &s.steps[m.step]
	step.Text, step.End, step.Unfinished = text, s.now(), false
}

func (s *story) failure(v *violation) *Failure {
	f := &Failure{Seed: s.seed, Violation: v.check + ": " + v.text}
	for _, e := range s.events {
		e.effects = append(e.writes, e.effects...)
		for _, names := range e.sent {
			e.effects = append(e.effects, "sends "+names[0]+" to "+strings.Join(names[1:], ", "))
		}
		text := name(e.at) + " " + e.text
		if len(e.effects) > 0 {
			text += "\n" + strings.Join(e.effects, "; ")
		}
		f.Story = append(f.Story, text)
	}
	headline, _, _ := strings.Cut(f.Violation, "\n")
	scene := diagram.Scene{Title: s.spec.Name, Steps: slices.DeleteFunc(s.steps, func(step diagram.Step) bool { return step.Unfinished })}
	scene.Steps = append(scene.Steps, diagram.Step{Kind: diagram.Note, At: float64(len(s.events)) + 0.5, Text: headline})
	for i := range s.size() {
		scene.Lanes = append(scene.Lanes, diagram.Lane{Node: name(protocol.ID(i + 1))})
	}
	f.Diagram = diagram.Sheet([]diagram.Scene{scene}, diagram.Options{Time: func(at float64) string { return fmt.Sprintf("%d.", int(at)) }})
	return f
}

func valueName(v protocol.Value) string {
	if len(v) == 0 {
		return "no-op"
	}
	return string(node.DataOf(v))
}

// format writes a message without its zero fields, and an entry as value@term.
func format(v reflect.Value) string {
	switch x := v.Interface().(type) {
	case protocol.Entry:
		return fmt.Sprintf("%s@%d", valueName(x.Value), x.Term)
	case protocol.Value:
		return valueName(x)
	case []byte:
		return fmt.Sprintf("(%d bytes)", len(x))
	}
	var parts []string
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			parts = append(parts, format(v.Index(i)))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case reflect.Struct:
		for field, value := range v.Fields() {
			if !value.IsZero() {
				parts = append(parts, field.Name+":"+format(value))
			}
		}
		return v.Type().Name() + "{" + strings.Join(parts, " ") + "}"
	}
	return fmt.Sprint(v)
}
