package framework

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/machine/envelope"
	"github.com/diarchy/diarchy/internal/protocol/origin"
)

// A CommandReport describes a client's command or read that has ended. The report has
// no arguments, keys or results.
type CommandReport struct {
	Group string
	// Kind is "write" or "read".
	Kind  string
	Start time.Time
	Total time.Duration
	// Stages has only its Pause for reads, and for commands without a result.
	service.Stages
	Err error
	// Name is that of a typed command or query, an operation of the key-value store, or "open-session". It may be empty.
	Name string
	// Number is the command's number, or the last one that a read has seen. It is 0 without a result.
	Number uint64
	// Caller is the name of the client's token or certificate, or else its host. It is empty for calls within the process.
	Caller string
}

// Forwarding is the time for the way to the leader's node and back; 0 if this node led
// the group.
func (r *CommandReport) Forwarding() time.Duration {
	if r.Leader == "" {
		return 0
	}
	return max(0, r.Total-r.Replicating-r.Waiting-r.Executing)
}

// reporter is the part of a node that reports its clients' commands and reads: to NodeConfig.Trace, and
// the slow ones to the log.
type reporter struct {
	cfg    *NodeConfig
	log    *slog.Logger
	router *router.Router
	slow   slowCommands
}

// An observation follows the requests of one call. It is nil if nobody needs reports.
type observation struct {
	*reporter
	ctx        context.Context
	group      string
	target     router.Target // zero if the node does not know the group yet
	start      time.Time
	leaderless atomic.Int64 // ns
}

// begin returns the context in which the requests must run, and their observation.
func (w *reporter) begin(ctx context.Context, group string) (context.Context, *observation) {
	if w.cfg.SlowCommand == 0 && w.cfg.Trace == nil {
		return ctx, nil
	}
	v := &observation{reporter: w, ctx: ctx, group: group, start: time.Now()}
	v.target, _ = w.router.Lookup(group)
	return router.WithLeaderWait(ctx, &v.leaderless), v
}

// observedRequest is what an observation needs to know of a request.
type observedRequest struct {
	kind, traceparent string
	name              string // if empty, it is in the data
	data              []byte
	// skipsQueue is set for a read that waits for no commands, and so for none of their pauses.
	skipsQueue bool
}

func observedCommand(c *service.Command) observedRequest {
	return observedRequest{kind: "write", traceparent: c.Traceparent, data: c.Data}
}

func observedRead(q *service.ReadQuery) observedRequest {
	return observedRequest{kind: "read", traceparent: q.Traceparent, data: q.Data, skipsQueue: q.Consistency != service.Linearizable}
}

// requestEnded reports the end of a request.
type requestEnded func(service.Token, service.Stages, error)

// add returns the function to call when a request has ended. It is nil if nobody needs a report.
func (w *observation) add(q observedRequest) requestEnded {
	if w == nil {
		return nil
	}
	ctx, from := w.ctx, origin.Of(w.ctx)
	if origin.TraceID(q.traceparent) != "" {
		from.Traceparent = q.traceparent
		ctx = from.In(ctx)
	}
	var traced func(CommandReport)
	if w.cfg.Trace != nil {
		traced = w.cfg.Trace(ctx)
	}
	if w.cfg.SlowCommand == 0 && traced == nil {
		return nil
	}
	kind, skipsQueue, name := q.kind, q.skipsQueue, cmp.Or(q.name, w.nameOf(q.data)) // now, because the caller may reuse the data
	return func(at service.Token, s service.Stages, err error) {
		total := time.Since(w.start)
		isSlow := w.cfg.SlowCommand != 0 && total >= w.cfg.SlowCommand
		if !isSlow && traced == nil {
			return
		}
		s.Pause = w.pauseOf(s, total, skipsQueue)
		r := CommandReport{Group: w.group, Kind: kind, Start: w.start, Total: total, Stages: s, Err: err, Name: name, Number: at.Number, Caller: from.Caller}
		if isSlow {
			w.slow.report(w.log, &r, origin.TraceID(from.Traceparent))
		}
		if traced != nil {
			traced(r)
		}
	}
}

const (
	// reportedNameMax limits what a client can put into a report.
	reportedNameMax = 100
	// A shorter wait for a leader than electionMin is just a look at who leads.
	electionMin = 5 * time.Millisecond
)

// nameOf returns a request's name only if the state machine's encoding is known. In others, any part may be private.
func (w *observation) nameOf(data []byte) string {
	switch t := &w.target; {
	case len(data) == 0:
	case t.Info.Machine == "builtin:kv":
		return kv.Op(data[0]).String()
	case t.Local != nil && t.Local.HasTypedCalls():
		if name, _, ok := envelope.Split(data); ok && len(name) <= reportedNameMax {
			return strings.ToValidUTF8(string(name), "?")
		}
	}
	return ""
}

// pauseOf returns what a request that ends now has waited for. Unless another leader has told, it asks the local replica.
func (w *observation) pauseOf(s service.Stages, total time.Duration, skipsQueue bool) service.Pause {
	pause := s.Pause
	if s.Leader == "" && w.target.Local != nil && !skipsQueue {
		pause = w.target.Local.PauseWithin(total)
	}
	if took := min(total, time.Duration(w.leaderless.Load())); took > max(pause.Took, electionMin) {
		return service.Pause{Cause: service.PauseElection, Took: took}
	}
	return pause
}

// addCommands calls add for each command of one ProposeAsync. It returns the commands to propose, and a function that
// reports the end of command i, and then calls done.
func (w *observation) addCommands(cs []service.Command, done func(int, service.Receipt, error)) ([]service.Command, func(int, service.Receipt, error)) {
	if w == nil {
		return cs, done
	}
	watched, ended := slices.Clone(cs), make([]requestEnded, len(cs))
	for i := range watched {
		ended[i] = w.add(observedCommand(&cs[i]))
		watched[i].Measure = ended[i] != nil
	}
	return watched, func(i int, r service.Receipt, err error) {
		if ended[i] != nil {
			ended[i](r.Token, r.Stages, err)
		}
		done(i, r, err)
	}
}

// addReads is addCommands for the queries of one QueryAsync.
func (w *observation) addReads(qs []service.ReadQuery, done func(int, service.Answer, error)) func(int, service.Answer, error) {
	if w == nil {
		return done
	}
	ended := make([]requestEnded, len(qs))
	for i := range ended {
		ended[i] = w.add(observedRead(&qs[i]))
	}
	return func(i int, a service.Answer, err error) {
		if ended[i] != nil {
			ended[i](a.Token, service.Stages{}, err)
		}
		done(i, a, err)
	}
}

// slowCommands logs slow commands, one a second at most.
type slowCommands struct {
	mu      sync.Mutex
	next    time.Time // before this time, commands are only counted
	omitted int
}

const slowCommandEvery = time.Second

func (s *slowCommands) report(log *slog.Logger, r *CommandReport, traceID string) {
	s.mu.Lock()
	now := time.Now()
	if now.Before(s.next) {
		s.omitted++
		s.mu.Unlock()
		return
	}
	omitted := s.omitted
	s.next, s.omitted = now.Add(slowCommandEvery), 0
	s.mu.Unlock()
	args := []any{"group", r.Group, "kind", r.Kind, "total", r.Total}
	if r.Stages != (service.Stages{Pause: r.Pause}) {
		args = append(args, "forwarding", r.Forwarding(), "replicating", r.Replicating, "waiting", r.Waiting, "executing", r.Executing)
	}
	if r.Pause.Cause != "" {
		args = append(args, "waited_for", r.Pause.Cause, "paused", r.Pause.Took)
	}
	if r.Name != "" {
		args = append(args, "name", r.Name)
	}
	if r.Number != 0 {
		args = append(args, "number", r.Number)
	}
	if r.Caller != "" {
		args = append(args, "caller", r.Caller)
	}
	if traceID != "" {
		args = append(args, "trace_id", traceID)
	}
	if r.Err != nil {
		args = append(args, "error", engine.AsError(r.Err).Code)
	}
	if omitted > 0 {
		args = append(args, "omitted", omitted)
	}
	log.Warn("slow command", args...)
}
