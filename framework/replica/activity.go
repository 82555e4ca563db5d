package replica

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/internal/budget"
	"github.com/diarchy/diarchy/framework/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/framework/replica/internal/instance"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/framework/replica/internal/recorder"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage"
)

// This file shows what a replica's machine has done lately. showcase.go shows its state.

const (
	listedMax         = recorder.Commands
	haltedCommandMax  = 1 << 20
	rosterPatience    = 200 * time.Millisecond
	examplesMade      = 64
	examplesWithin    = 30 * time.Second
	examplesRetry     = time.Minute
	exampleBytesMax   = 4 << 10
	exampleKindsShown = 8
)

// Activity returns what this replica's machine has done lately (see service.Inspector).
func (g *Group) Activity(ctx context.Context, q service.ActivityQuery) service.Activity {
	s := g.a.shared
	s.recorder.Look()
	var out service.Activity
	if !q.Brief && s.checkGate(life.Export) == nil { // a halt is shown even if the machine is not trusted
		out = s.roster.get(ctx, s)
		out.Commands, out.Events = s.newestCommands(), s.events.Newest(listedMax)
		out.ExampleCommands, out.ExampleQueries = s.examples.get(s)
	}
	status := g.Status()
	out.Machine, out.Number = status.Machine, status.Number
	if h := out.Machine.Halted; h != nil {
		_, thrown, _ := strings.Cut(h.Cause, " has thrown: ")
		out.Halt = &service.SeenHalt{Exception: cmp.Or(strings.TrimPrefix(thrown, "apply: "), h.Cause), Command: service.Excerpt{Size: int(h.Bytes)}}
		if f, err := storage.Open(s.dataDir.FS, s.commandFile(h.Number)); err == nil {
			out.Halt.Command.Data, _ = io.ReadAll(io.LimitReader(f, min(h.Bytes, haltedCommandMax))) // Size shows what is missing
			_ = f.Close()
		}
		if q.Output {
			out.Halt.Stack = s.recorder.Stack()
		}
	}
	if q.Output {
		out.Output, out.OutputLost = s.recorder.Output(q.After)
	}
	return out
}

func (s *shared) newestCommands() (all []service.SeenCommand) {
	for _, e := range s.tail.Newest(listedMax) {
		c := service.SeenCommand{Number: e.Index, Time: time.Unix(0, e.Time), Command: service.ExcerptOf(e.Data), Caller: e.Caller.ID, CallerName: e.Caller.Name}
		s.recorder.Fill(&c)
		switch end, isCall := s.calls.EndOf(e.Index); {
		case !isCall:
		case end.How == 0:
			c.Outcome = service.OutcomeWaiting
		case end.How == service.Answered:
			recorder.SetAnswer(&c, end.Value, end.Err)
		default:
			c.Outcome = service.OutcomeUnanswered
		}
		all = append(all, c)
	}
	return all
}

// recordResults records the last of the batch's first n results, for somebody who looks.
func (a *applier) recordResults(n int) {
	b := &a.batch
	for i := max(b.doneResults, n-recorder.Commands); i < n && b.positions[i] > a.machineStoredTo; i++ {
		var by fsm.Caller
		if own := sort.Search(len(b.steps), func(k int) bool { return b.steps[k].result > i }) - 1; own >= 0 {
			if s := &b.steps[own]; s.result == i && s.verdict == sessions.Execute && s.session != nil {
				by = fsm.Caller{ID: s.session.Caller, Name: s.session.Name}
			}
		}
		a.recorder.Note(b.entries[i].Index, by, &b.results[i])
	}
}

// listenToMachine is called for each new machine. A plugin's machine passes its output on.
func (a *applier) listenToMachine() {
	speaker := a.recorder.NewSpeaker(fsmhandle.BuildOf(&a.opened), a.progress.Position())
	if m, ok := a.machine.(interface {
		OnOutput(func(text string, crash bool))
	}); ok {
		m.OnOutput(speaker.Say)
	}
}

// A roster lists the callers and their waiting calls. Only the applier may read the sessions, so all who look share
// one list, after which the applier rests. It is safe for concurrent use.
type roster struct {
	mu      sync.Mutex
	list    service.Activity // only its callers and calls
	listing chan struct{}    // closed when the applier has listed them; nil unless it was asked to
	rested  time.Time
}

// get returns the newest list. It does not wait long for a machine that is busy.
func (r *roster) get(ctx context.Context, s *shared) service.Activity {
	r.mu.Lock()
	asks := r.listing == nil && !time.Now().Before(r.rested)
	if asks {
		r.listing = make(chan struct{})
	}
	listing := r.listing
	r.mu.Unlock()
	if asks {
		s.queue.Do(r.renew)
	}
	if listing != nil {
		select {
		case <-listing:
		case <-time.After(rosterPatience):
		case <-ctx.Done():
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.list
}

func (r *roster) renew(a *applier) {
	var list service.Activity
	began := time.Now()
	if a != nil && a.st.sessions != nil {
		list = a.listCallers()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.listing)
	r.list, r.listing, r.rested = list, nil, restAfter(time.Since(began))
}

func (a *applier) listCallers() (list service.Activity) {
	open, waiting := a.calls.Open(), map[service.SessionID]int{}
	for i, call := range open {
		if waiting[call.Session]++; i >= listedMax {
			continue
		}
		c := service.SeenCommand{Number: call.Number, Outcome: service.OutcomeWaiting}
		if s := a.st.sessions.Find(call.Session); s != nil {
			c.Caller, c.CallerName = s.Caller, s.Name
		}
		if call.Since != 0 {
			c.Time = time.Unix(0, call.Since)
		}
		var kept [1]service.TailEntry
		if n, _ := a.tail.From(call.Number, kept[:]); n == 1 {
			c.Command = service.ExcerptOf(kept[0].Data)
			c.Command.Data = bytes.Clone(c.Command.Data)
		}
		list.Waiting.Oldest = append(list.Waiting.Oldest, c)
	}
	var callers []service.SeenCaller
	for s := range a.st.sessions.All() {
		if s.Caller != 0 {
			callers = append(callers, service.SeenCaller{ID: s.Caller, Name: s.Name, Timeout: s.Timeout, Waiting: waiting[s.ID]})
		}
	}
	slices.SortFunc(callers, func(a, b service.SeenCaller) int { return cmp.Compare(a.ID, b.ID) })
	list.Waiting.Count, list.CallerCount, list.Callers = len(open), len(callers), slices.Clone(callers[max(0, len(callers)-listedMax):])
	return list
}

// examples has a few of the machine's example commands and queries. An empty instance makes them, once for each
// build, so no mistake in them can harm the group. It is safe for concurrent use.
type examples struct {
	mu                sync.Mutex
	of                *service.Build // nil before the first call
	making            bool
	ended             time.Time // when the last attempt ended
	commands, queries [][]byte
}

func (e *examples) get(s *shared) (commands, queries [][]byte) {
	opened, name := s.handle.OpenedAs()
	if opened.Commands == nil && opened.Queries == nil && s.life().Phase() == life.Running {
		return nil, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	retry := len(e.commands)+len(e.queries) == 0 && time.Since(e.ended) >= examplesRetry // the node may have been too busy
	if build := fsmhandle.BuildOf(&opened); (e.of == nil || *e.of != build || retry) && !e.making && s.life().Phase() == life.Running {
		e.of, e.making = &build, true
		go func() {
			commands, queries := s.makeExamples(name)
			e.mu.Lock()
			defer e.mu.Unlock()
			e.commands, e.queries, e.making, e.ended = commands, queries, false, time.Now()
		}()
	}
	return e.commands, e.queries
}

// makeExamples returns none if anything fails. 'diarchy plugin verify' says why.
func (s *shared) makeExamples(machine string) (commands, queries [][]byte) {
	ctx, cancel := context.WithTimeout(s.ctx, examplesWithin)
	defer cancel()
	defer func() { _ = recover() }() // a machine within the node must not end it by a mistake in its examples
	job := s.launcher.Begin(ctx, budget.Examples)
	defer job.End()
	in, err := job.Start(instance.Spec{Version: machine})
	if err != nil {
		return nil, nil
	}
	return oneOfEachKind(job.Context(), in.Opened.Commands), oneOfEachKind(job.Context(), in.Opened.Queries)
}

// oneOfEachKind takes examples that begin with the same word for the same kind.
func oneOfEachKind(ctx context.Context, examples fsm.Examples) (chosen [][]byte) {
	if examples == nil {
		return nil
	}
	all, _ := examples(ctx, 1, examplesMade)
	for _, e := range all {
		isSame := func(other []byte) bool { return service.KindOf(other) == service.KindOf(e) }
		if len(e) <= exampleBytesMax && len(chosen) < exampleKindsShown && !slices.ContainsFunc(chosen, isSame) {
			chosen = append(chosen, e)
		}
	}
	slices.SortFunc(chosen, bytes.Compare)
	return chosen
}
