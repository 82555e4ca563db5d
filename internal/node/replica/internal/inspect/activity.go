package inspect

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/recorder"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

const (
	listedMax        = recorder.Commands
	haltedCommandMax = 1 << 20
	callersWait      = 200 * time.Millisecond
)

// Activity returns what this replica's state machine has done lately (see service.Service.Activity).
func (in *Inspector) Activity(ctx context.Context, q service.ActivityQuery) service.Activity {
	in.cfg.Recorder.Look()
	var out service.Activity
	if !q.Brief && in.cfg.Handle.Life().Refusal(life.Export) == nil { // a halt is shown even if the state machine is not trusted
		out = in.callers.get(ctx, in)
		out.Commands, out.Events = in.newestCommands(), in.cfg.Events.Newest(listedMax)
		out.ExampleCommands, out.ExampleQueries = in.examples.get(in)
	}
	status := in.cfg.Status()
	out.Machine, out.Number = status.Machine, status.Number
	if h := out.Machine.Halted; h != nil {
		_, thrown, _ := strings.Cut(h.Cause, " has thrown: ")
		out.Halt = &service.SeenHalt{Exception: cmp.Or(strings.TrimPrefix(thrown, "apply: "), h.Cause), Command: service.Excerpt{Size: int(h.Bytes)}}
		if f, err := in.cfg.OpenHaltedCommand(h.Number); err == nil {
			out.Halt.Command.Data, _ = io.ReadAll(io.LimitReader(f, min(h.Bytes, haltedCommandMax))) // Size shows what is missing
			_ = f.Close()
		}
		if q.Output {
			out.Halt.Stack = in.cfg.Recorder.Stack()
		}
	}
	if q.Output {
		out.Output, out.OutputLost = in.cfg.Recorder.Output(q.After)
	}
	return out
}

func (in *Inspector) newestCommands() (all []service.SeenCommand) {
	for _, e := range in.cfg.Tail.Newest(listedMax) {
		c := service.SeenCommand{Number: e.Index, Time: time.Unix(0, e.Time), Command: service.ExcerptOf(e.Data), Caller: e.Caller.ID, CallerName: e.Caller.Name}
		in.cfg.Recorder.Fill(&c)
		switch end, isCall := in.cfg.Calls.EndOf(e.Index); {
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

// A callerCache lists the callers and their waiting calls. Only the applier may read the sessions, so all requests share
// one list, whose refreshes are throttled. It is safe for concurrent use.
type callerCache struct {
	mu        sync.Mutex
	list      service.Activity // only its callers and calls
	listing   chan struct{}    // closed when the applier has listed them; nil unless it was asked to
	notBefore time.Time
}

// get returns the newest list. It does not wait long for a state machine that is busy.
func (cache *callerCache) get(ctx context.Context, in *Inspector) service.Activity {
	cache.mu.Lock()
	asks := cache.listing == nil && !time.Now().Before(cache.notBefore)
	if asks {
		cache.listing = make(chan struct{})
	}
	listing := cache.listing
	cache.mu.Unlock()
	if asks {
		in.cfg.WithSessions(func(table *sessions.Table) { cache.refresh(in, table) })
	}
	if listing != nil {
		select {
		case <-listing:
		case <-time.After(callersWait):
		case <-ctx.Done():
		}
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	return cache.list
}

func (cache *callerCache) refresh(in *Inspector, table *sessions.Table) {
	var list service.Activity
	began := time.Now()
	if table != nil {
		list = in.listCallers(table)
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	close(cache.listing)
	cache.list, cache.listing, cache.notBefore = list, nil, throttledUntil(time.Since(began))
}

func (in *Inspector) listCallers(table *sessions.Table) (list service.Activity) {
	open, waiting := in.cfg.Calls.Open(), map[service.SessionID]int{}
	for i, call := range open {
		if waiting[call.Session]++; i >= listedMax {
			continue
		}
		c := service.SeenCommand{Number: call.Number, Outcome: service.OutcomeWaiting}
		if s := table.Find(call.Session); s != nil {
			c.Caller, c.CallerName = s.Caller, s.Name
		}
		if call.Since != 0 {
			c.Time = time.Unix(0, call.Since)
		}
		var kept [1]service.TailEntry
		if n, _ := in.cfg.Tail.From(call.Number, kept[:]); n == 1 {
			c.Command = service.ExcerptOf(kept[0].Data)
			c.Command.Data = bytes.Clone(c.Command.Data)
		}
		list.Waiting.Oldest = append(list.Waiting.Oldest, c)
	}
	var callers []service.SeenCaller
	for s := range table.All() {
		if s.Caller != 0 {
			callers = append(callers, service.SeenCaller{ID: s.Caller, Name: s.Name, Timeout: s.Timeout, Waiting: waiting[s.ID]})
		}
	}
	slices.SortFunc(callers, func(a, b service.SeenCaller) int { return cmp.Compare(a.ID, b.ID) })
	list.Waiting.Count, list.CallerCount, list.Callers = len(open), len(callers), slices.Clone(callers[max(0, len(callers)-listedMax):])
	return list
}
