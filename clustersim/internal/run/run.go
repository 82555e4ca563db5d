// Package run is the course of one simulated run: the operator installs the cluster, the steps
// are taken while clients use it, the cluster comes back, and the last checks are made.
package run

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/clients"
	"github.com/diarchy/diarchy/clustersim/internal/faults"
	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// Kinds returns all kinds of steps, for plan.Draw.
func Kinds() []plan.Kind {
	var out []plan.Kind
	for _, k := range kinds(operator.New(nil)) {
		out = append(out, k.Kind)
	}
	return out
}

func kinds(o *operator.Operator) []world.Kind { return slices.Concat(faults.Kinds(), o.Kinds()) }

// Run carries out a plan and writes its trace. Call it in a synctest bubble, and end the process
// afterwards: a run that has failed leaves its goroutines behind.
func Run(p plan.Plan, drivers map[string]engine.Driver, engines []plan.Engine, out io.Writer) {
	w := world.New(p, trace.NewWriter(out), drivers, engines)
	ended := make(chan struct{})
	go func() { defer close(ended); course(w) }()
	select {
	case <-ended:
	case <-w.Failed():
	}
	w.Ledger.Flush()
	w.WriteCounters()
	if !failed(w) {
		w.Trace.Printf(trace.Passed, "", "")
	}
}

func failed(w *world.World) bool {
	select {
	case <-w.Failed():
		return true
	default:
		return false
	}
}

func course(w *world.World) {
	users, op := clients.New(w), operator.New(w)
	for _, part := range []func(){
		op.Install,
		users.Start,
		func() { takeSteps(w, kinds(op)) },
		op.Mend,
		users.Stop,
		users.Check,
	} {
		if part(); failed(w) {
			return
		}
	}
}

// takeSteps takes each step at its time, and returns when the last has ended.
func takeSteps(w *world.World, kinds []world.Kind) {
	w.Say("run", "the faults begin")
	stormy, calm := context.WithTimeout(context.Background(), plan.Length+time.Second)
	defer calm()
	var steps sync.WaitGroup
	for _, s := range w.Plan.Steps {
		k := kinds[slices.IndexFunc(kinds, func(k world.Kind) bool { return k.Name == s.Kind })]
		steps.Go(func() {
			time.Sleep(s.At)
			ctx, cancel := context.WithTimeout(stormy, s.For)
			defer cancel()
			k.Do(ctx, w, s.Rand())
		})
	}
	<-stormy.Done()
	steps.Wait()
	w.Say("run", "the faults have ended")
}
