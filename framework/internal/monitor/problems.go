package monitor

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const (
	// problemsPause is the least time between two surveys for the metrics.
	problemsPause = 10 * time.Second
	// problemsAgeMax is Prometheus's own limit on the age of a sample.
	problemsAgeMax = 5 * time.Minute
)

// problemCache gives the metrics the problems of 'diarchy status', including those that no group's leader can see.
// A scrape must not wait for other nodes, so it gets the previous survey's result and triggers the next survey.
type problemCache struct {
	survey  func(context.Context) []service.Problem
	scraped chan struct{}
	latest  atomic.Pointer[surveyedProblems]
}

type surveyedProblems struct {
	at    time.Time
	kinds []service.Symptom // without nodes, and without duplicates
}

func newProblemCache(survey func(context.Context) []service.Problem) *problemCache {
	return &problemCache{survey: survey, scraped: make(chan struct{}, 1)}
}

func (w *problemCache) scrape() []service.Symptom {
	defer notify.Poke(w.scraped)
	if p := w.latest.Load(); p != nil && time.Since(p.at) < problemsAgeMax {
		return p.kinds
	}
	return nil
}

func (w *problemCache) run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-w.scraped:
		case <-ctx.Done():
			return
		}
		var kinds []service.Symptom
		for _, p := range w.survey(ctx) {
			if kind := (service.Symptom{Name: p.Name, Severity: p.Severity}); !slices.Contains(kinds, kind) {
				kinds = append(kinds, kind)
			}
		}
		w.latest.Store(&surveyedProblems{time.Now(), kinds})
		notify.Sleep(ctx, problemsPause)
	}
}

// problemsToExport surveys the cluster only on the leader of the system group, or on each of its replicas that has no leader.
func (m *Monitor) problemsToExport(ctx context.Context) []service.Problem {
	if m.cfg.Replicas.Get(m.cfg.Identity.SystemID()) == nil || m.cfg.Replicas.SystemIsLive() && !m.cfg.Replicas.LeadsSystem() {
		return nil
	}
	h, _ := m.ClusterHealth(ctx) // a cluster that has not formed has no problems
	return h.Problems
}
