package page

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize/english"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

// This file shows the application on a group's page.

// machineParts are the templates in machine.html.
var machineParts = []string{"machine", "ask", "recent", "tree", "output", "callers"}

const (
	// inspectWithin is short, because the rest of the page waits too.
	inspectWithin = 1500 * time.Millisecond
	membersShown  = 50
	linesShown    = 200
)

// machineView is the data for the templates in machine.html.
type machineView struct {
	Group, Name, Version, Facts string
	Others                      []Label // the groups to which the author can turn
	Err                         string
	Halt                        *haltView
	Keys                        bool   // it is the key-value machine, whose commands are not text
	Token                       string // set if the form sends commands
	Examples                    []exampleView
	Recent                      []stepView // the newest first
	Tree                        treeView
	ShowsOutput, HidesHistory   bool
	Output                      []lineView
	Callers, Calls              []callView
	CallerCount, CallCount      string
}

type haltView struct {
	What, Cause, Stack, Command, File string
	Number                            uint64
	Saves, ByNewBuild                 bool // Saves: a save of the files is the way out
	NodeFault                         string
}

type exampleView struct{ As, Kind, Text string }

// A stepView is a command with its events, or only the events of timers and notices after a command.
type stepView struct {
	Number                                 uint64
	Time, Caller, Command, Outcome, Answer string
	Events                                 []eventView
	tick                                   bool
}

type eventView struct{ Topic, Data string }

type lineView struct {
	Time, Text string
	Crash      bool
}

type callView struct{ Who, What string }

// An inspection is what one viewer has last learnt of a machine. It stays on the page while no answer comes.
type inspection struct {
	activity service.Activity
	state    service.State
	captured time.Time // the state
}

// inspect adds the machine to the view of a group.
func (p *Page) inspect(ctx context.Context, v *view, q query, last *inspection) {
	if q.group == "" || q.group == service.SystemGroup || len(v.Groups) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, inspectWithin)
	defer cancel()
	m := &machineView{Group: q.group, Keys: v.Groups[0].Keys, Token: p.cfg.CommandToken, ShowsOutput: q.output, HidesHistory: q.hidesHistory}
	var noActivity, noState error
	var both sync.WaitGroup
	both.Go(func() {
		var a service.Activity
		if a, noActivity = p.cfg.Source.Activity(ctx, q.group, service.ActivityQuery{Output: q.output}); noActivity == nil {
			if q.hidesHistory {
				a = a.WithoutHistory()
			}
			last.activity = a
		}
	})
	if !m.Keys {
		var s service.State
		if s, noState = p.cfg.Source.State(ctx, q.group, service.StateQuery{Path: q.path, From: q.from, Limit: membersShown, Unasked: true}); noState == nil {
			last.state, last.captured = s, v.now.Add(-s.Age)
		} else if engine.AsError(noState).Code == engine.CodeInvalid {
			last.state = service.State{}
		} else {
			last.state.Age, last.state.Current = v.now.Sub(last.captured), false
		}
	}
	both.Wait()
	if m.Err = messageOf(noActivity); p.cfg.MachineFirst {
		for _, g := range v.scene.Groups[:min(len(v.scene.Groups), chartsMax)] {
			m.Others = append(m.Others, g.Label)
		}
	}
	m.fill(&last.activity, v.now, p.cfg.MachineFirst)
	m.Tree = treeOf(&last.state, q, v.now)
	m.Tree.Err = messageOf(noState)
	v.Machine = m
}

func messageOf(err error) string {
	if err == nil {
		return ""
	}
	return display.Text(engine.AsError(err).Message)
}

func (m *machineView) fill(a *service.Activity, now time.Time, saves bool) {
	status := &a.Machine
	m.Name, m.Version = display.Cell(cmp.Or(status.Name, m.Group)), display.Cell(status.Version)
	if a.Node != "" {
		facts := []string{status.State + " on " + a.Node, status.Interpreter, status.Machine}
		m.Facts = display.Cell(strings.Join(slices.DeleteFunc(facts, func(s string) bool { return s == "" }), " · "))
	}
	if h := status.Halted; h != nil && a.Halt != nil {
		m.Halt = &haltView{
			What: h.What(), Number: h.Number, Cause: display.Text(a.Halt.Exception), Stack: display.Text(a.Halt.Stack), File: h.File,
			Command: m.commandText(a.Halt.Command, display.Text), Saves: saves, ByNewBuild: h.ByNewBuild, NodeFault: h.NodeFault,
		}
	}
	if m.Token != "" {
		m.addExamples("propose", a.ExampleCommands)
	}
	m.addExamples("query", a.ExampleQueries)
	m.addSteps(a)
	for _, l := range slices.Backward(a.Output[max(0, len(a.Output)-linesShown):]) {
		m.Output = append(m.Output, lineView{l.Time.Local().Format(time.TimeOnly), display.Text(l.Text), l.Crash})
	}
	m.CallerCount, m.CallCount = english.Plural(a.CallerCount, "caller", ""), english.Plural(a.Waiting.Count, "waiting call", "")
	for _, c := range a.Waiting.Oldest {
		since := "since before the last snapshot"
		if !c.Time.IsZero() {
			since = "for " + roughly(now.Sub(c.Time))
		}
		m.Calls = append(m.Calls, callView{fmt.Sprintf("command %d of %s, waiting %s", c.Number, callerText(c.Caller, c.CallerName), since), m.commandText(c.Command, display.Cell)})
	}
	for _, c := range slices.Backward(a.Callers) {
		what := "no timeout"
		if c.Timeout != 0 {
			what = "timeout " + c.Timeout.String()
		}
		if c.Waiting > 0 {
			what += ", " + english.Plural(c.Waiting, "waiting call", "")
		}
		m.Callers = append(m.Callers, callView{callerText(c.ID, c.Name), what})
	}
}

// addExamples writes those that are not text in hexadecimal, which the script sends as bytes.
func (m *machineView) addExamples(as string, examples [][]byte) {
	for _, e := range examples {
		x := exampleView{as, display.Cell(cut(cmp.Or(service.KindOf(e), "example"), 24)), string(e)}
		if display.Text(x.Text) != x.Text {
			x.Kind, x.Text = "binary", fmt.Sprintf("0x%x", e)
		}
		m.Examples = append(m.Examples, x)
	}
}

func (m *machineView) addSteps(a *service.Activity) {
	for _, c := range a.Commands {
		m.Recent = append(m.Recent, stepView{
			Number: c.Number, Time: c.Time.Local().Format(time.TimeOnly), Caller: callerText(c.Caller, c.CallerName),
			Command: m.commandText(c.Command, display.Cell), Outcome: c.Outcome, Answer: m.answerText(&c),
		})
	}
	for _, e := range a.Events {
		i := slices.IndexFunc(m.Recent, func(s stepView) bool { return s.Number == e.Number && s.tick == e.Tick })
		if i < 0 && e.Tick {
			i, m.Recent = len(m.Recent), append(m.Recent, stepView{Number: e.Number, Time: e.Time.Local().Format(time.TimeOnly), Caller: "timers and notices", tick: true})
		}
		if i >= 0 {
			m.Recent[i].Events = append(m.Recent[i].Events, eventView{display.Cell(string(e.Topic)), excerptText(e.Data, display.Cell)})
		}
	}
	slices.SortStableFunc(m.Recent, func(a, b stepView) int { return cmp.Compare(a.Number, b.Number) })
	slices.Reverse(m.Recent)
}

// commandText shows a command of the key-value machine as one types it, and any other as it is.
func (m *machineView) commandText(e service.Excerpt, escape func(string) string) string {
	switch {
	case !m.Keys || len(e.Data) == 0:
		return excerptText(e, escape)
	case len(e.Data) < e.Size:
		return kv.FormatCommand(e.Data) + " (" + english.Plural(e.Size, "byte", "") + ")"
	}
	return kv.FormatCommand(e.Data)
}

func (m *machineView) answerText(c *service.SeenCommand) string {
	switch {
	case !m.Keys || c.Outcome != service.OutcomeAnswered:
		return excerptText(c.Answer, display.Cell)
	case len(c.Answer.Data) < c.Answer.Size:
		return english.Plural(c.Answer.Size, "byte", "")
	}
	return strings.ReplaceAll(kv.FormatResult(c.Answer.Data), "\n  ", "; ")
}

func callerText(id uint64, name string) string {
	switch {
	case id == 0:
		return ""
	case name == "":
		return fmt.Sprint("caller ", id)
	}
	return fmt.Sprintf("caller %d (%s)", id, display.Cell(name))
}

func excerptText(e service.Excerpt, escape func(string) string) string {
	if len(e.Data) == e.Size {
		return escape(string(e.Data))
	}
	return escape(cut(string(e.Data), max(0, len(e.Data)-utf8.UTFMax))) + "… (" + english.Plural(e.Size, "byte", "") + ")"
}
