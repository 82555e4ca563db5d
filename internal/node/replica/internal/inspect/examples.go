package inspect

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// ExamplesRetry is how soon a state machine that has given no examples is asked again.
const ExamplesRetry = time.Minute

const (
	examplesMade      = 64
	examplesTimeout   = 30 * time.Second
	exampleBytesMax   = 4 << 10
	exampleKindsShown = 8
)

// An exampleCache has a few of the state machine's example commands and queries. An empty instance makes them, once for each
// build, so no bug in them can harm the group. It is safe for concurrent use.
type exampleCache struct {
	mu                sync.Mutex
	of                *service.Build // nil before the first call
	making            bool
	ended             time.Time // when the last attempt ended
	commands, queries [][]byte
}

func (e *exampleCache) get(in *Inspector) (commands, queries [][]byte) {
	opened, name := in.cfg.Handle.OpenedAs()
	if opened.Commands == nil && opened.Queries == nil && in.cfg.Handle.Life().Phase() == life.Running {
		return nil, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	retry := len(e.commands)+len(e.queries) == 0 && time.Since(e.ended) >= ExamplesRetry // the node may have been too busy
	if build := fsmhandle.BuildOf(&opened); (e.of == nil || *e.of != build || retry) && !e.making && in.cfg.Handle.Life().Phase() == life.Running {
		e.of, e.making = &build, true
		go func() {
			commands, queries := in.MakeExamples(name)
			e.mu.Lock()
			defer e.mu.Unlock()
			e.commands, e.queries, e.making, e.ended = commands, queries, false, time.Now()
		}()
	}
	return e.commands, e.queries
}

// MakeExamples asks an empty instance of a state machine for example commands and queries. It returns none if anything
// fails. 'diarchy plugin verify' says why.
func (in *Inspector) MakeExamples(machine string) (commands, queries [][]byte) {
	ctx, cancel := context.WithTimeout(in.cfg.Ctx, examplesTimeout)
	defer cancel()
	defer func() { _ = recover() }() // a state machine within the node must not crash it by a bug in its examples
	job := in.cfg.Launcher.Begin(ctx, budget.Examples)
	defer job.End()
	started, err := job.Start(instance.Spec{Version: machine})
	if err != nil {
		return nil, nil
	}
	return oneOfEachKind(job.Context(), started.Opened.Commands), oneOfEachKind(job.Context(), started.Opened.Queries)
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
