package framework

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A CommandReport describes a client's command or read that has ended. The report has
// none of the client's data.
type CommandReport struct {
	Group string
	// Kind is "write" or "read".
	Kind  string
	Start time.Time
	Total time.Duration
	// Stages is zero for reads, and for commands without a result.
	service.Stages
	Err error
}

// Forwarding is the time for the way to the leader's node and back; 0 if this node led
// the group.
func (r *CommandReport) Forwarding() time.Duration {
	if r.Leader == "" {
		return 0
	}
	return max(0, r.Total-r.Replicating-r.Waiting-r.Executing)
}

// watcher is the part of a node that reports its clients' commands and reads: to NodeConfig.Trace, and
// the slow ones to the log.
type watcher struct {
	nodeEnv
	slow slowCommands
}

// watch returns the function to call when a client's command or read has ended. The
// function is nil if nobody needs a report.
func (w *watcher) watch(ctx context.Context, group, kind string) func(service.Stages, error) {
	if w.cfg.SlowCommand == 0 && w.cfg.Trace == nil {
		return nil
	}
	var traced func(CommandReport)
	if w.cfg.Trace != nil {
		traced = w.cfg.Trace(ctx)
	}
	if w.cfg.SlowCommand == 0 && traced == nil {
		return nil
	}
	start := time.Now()
	return func(s service.Stages, err error) {
		r := CommandReport{Group: group, Kind: kind, Start: start, Total: time.Since(start), Stages: s, Err: err}
		if w.cfg.SlowCommand != 0 && r.Total >= w.cfg.SlowCommand {
			w.slow.report(w.log, &r)
		}
		if traced != nil {
			traced(r)
		}
	}
}

// watchAll works like watch, for each command of one ProposeAsync call.
func (w *watcher) watchAll(ctx context.Context, group string, cs []service.Command, done func(int, service.Receipt, error)) ([]service.Command, func(int, service.Receipt, error)) {
	if w.cfg.SlowCommand == 0 && w.cfg.Trace == nil {
		return cs, done
	}
	watched, ended := slices.Clone(cs), make([]func(service.Stages, error), len(cs))
	for i := range watched {
		ended[i] = w.watch(ctx, group, "write")
		watched[i].Measure = ended[i] != nil
	}
	return watched, func(i int, r service.Receipt, err error) {
		if ended[i] != nil {
			ended[i](r.Stages, err)
		}
		done(i, r, err)
	}
}

// watchReads calls watch for each query of one QueryAsync. It returns a function that reports the
// end of query i, and then calls done.
func (w *watcher) watchReads(ctx context.Context, group string, count int, done func(i int, a service.Answer, err error)) func(i int, a service.Answer, err error) {
	if w.cfg.SlowCommand == 0 && w.cfg.Trace == nil {
		return done
	}
	ended := make([]func(service.Stages, error), count)
	for i := range ended {
		ended[i] = w.watch(ctx, group, "read")
	}
	return func(i int, a service.Answer, err error) {
		if ended[i] != nil {
			ended[i](service.Stages{}, err)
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

func (s *slowCommands) report(log *slog.Logger, r *CommandReport) {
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
	if r.Stages != (service.Stages{}) {
		args = append(args, "forwarding", r.Forwarding(), "replicating", r.Replicating, "waiting", r.Waiting, "executing", r.Executing)
	}
	if r.Err != nil {
		args = append(args, "error", engine.AsError(r.Err).Code)
	}
	if omitted > 0 {
		args = append(args, "omitted", omitted)
	}
	log.Warn("slow command", args...)
}
