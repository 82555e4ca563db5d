//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/finetimer"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

// A load says what clients do. One of clients, rate and percent is set.
type load struct {
	read    bool
	clients int // each waits for its answer before it sends its next request
	rate    int // so many a second at random times, however long others take
	percent int // the same, with this share of the most that the system can take
	writes  int // this percentage of the reads are writes instead, which count only if they fail
}

var loadSyntax = regexp.MustCompile(`^(put|get)(?:\*([1-9]\d{0,3})|@([1-9]\d{0,5})|@([1-9]\d?)%)$`)

func parseLoad(text string) (load, error) {
	m := loadSyntax.FindStringSubmatch(text)
	if m == nil {
		return load{}, fmt.Errorf("%q is not like put@300, get@25%% or put*64", text)
	}
	number := func(i int) int { n, _ := strconv.Atoi(m[i]); return n }
	return load{read: m[1] == "get", clients: number(2), rate: number(3), percent: number(4)}, nil
}

func (l load) String() string {
	switch {
	case l.clients == 1:
		return "1 client"
	case l.clients > 0:
		return fmt.Sprintf("%d clients", l.clients)
	case l.percent > 0:
		return fmt.Sprintf("%d %% of the most", l.percent)
	}
	return fmt.Sprintf("%d/s", l.rate)
}

const (
	// patience is how long operations may go on after the end of a turn.
	patience = 5 * time.Second
	// underWayMax limits the operations that have begun and not ended. Further ones count as failed.
	underWayMax = 20_000
)

var errOverloaded = errors.New("too many operations are under way")

// apply runs a load until the end, and tells of each operation when it was to begin and how it
// ended. It calls done from many goroutines.
func (l load) apply(ctx context.Context, s store.Store, end time.Time, done func(planned time.Time, err error)) {
	ctx, cancel := context.WithDeadline(ctx, end.Add(patience))
	defer cancel()
	operate := func(planned time.Time) {
		switch key := store.Key(rand.Int64N(keys)); {
		case !l.read:
			done(planned, s.Put(ctx, key, store.Value))
		case rand.IntN(100) >= l.writes:
			done(planned, s.Get(ctx, key))
		default:
			if err := s.Put(ctx, key, store.Value); err != nil {
				done(planned, err)
			}
		}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for range l.clients {
		wg.Go(func() {
			for now := time.Now(); now.Before(end) && ctx.Err() == nil; now = time.Now() {
				operate(now)
			}
		})
	}
	underWay := make(chan struct{}, underWayMax)
	for next := time.Now(); l.rate > 0 && next.Before(end) && ctx.Err() == nil; {
		planned := next
		if wait := time.Until(planned); wait > 0 {
			finetimer.Sleep(wait)
		}
		select {
		case underWay <- struct{}{}:
			wg.Go(func() { operate(planned); <-underWay })
		default:
			done(planned, errOverloaded)
		}
		next = next.Add(time.Duration(rand.ExpFloat64() * float64(time.Second) / float64(l.rate)))
	}
}

// figures has the results of a system's turns under one load.
type figures struct {
	took       []time.Duration // from the planned time; also of operations that failed
	failed     int
	answered   int           // in whole turns
	span       time.Duration // of whole turns, until the last answer
	rate       int           // what a share of the most has come to
	newLeaders int
}

// turn applies a load, and measures it after a time in which queues fill.
func (f *figures) turn(ctx context.Context, s store.Store, l load, unmeasured, length time.Duration) error {
	var mu sync.Mutex
	start := time.Now()
	begin := start.Add(unmeasured)
	l.apply(ctx, s, begin.Add(length), func(planned time.Time, err error) {
		now := time.Now()
		mu.Lock()
		defer mu.Unlock()
		if !planned.Before(begin) {
			f.took = append(f.took, now.Sub(planned))
		}
		if err != nil {
			f.failed++
		} else {
			f.answered++
		}
	})
	f.span += time.Since(start)
	slices.Sort(f.took)
	return ctx.Err()
}

func (f *figures) at(quantile float64) time.Duration {
	if len(f.took) == 0 {
		return 0
	}
	return f.took[int(quantile*float64(len(f.took)))]
}

func (f *figures) p50() time.Duration { return f.at(0.5) }

func (f *figures) perSecond() float64 { return float64(f.answered) / f.span.Seconds() }

// sound reports whether the figures can meet a goal.
func (f *figures) sound() bool { return len(f.took) > 0 && f.failed == 0 }

// cell has p50 and p99, the rate unless the load names it, and what went wrong.
func (f *figures) cell(l load) string {
	text := ms(f.p50()) + ", " + ms(f.at(0.99))
	if l.percent > 0 {
		text += fmt.Sprintf(" at %d/s", f.rate)
	} else if l.clients > 1 {
		text += fmt.Sprintf(" at %.0f/s", f.perSecond())
	}
	if f.failed > 0 {
		text += fmt.Sprintf(" (%d failed)", f.failed)
	}
	if f.newLeaders > 0 {
		text += " (leader changed)"
	}
	return text
}
