package monitor

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestOnlyScrapesTriggerSurveysOfProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var surveys atomic.Int32
		w := newProblemCache(func(context.Context) []service.Problem {
			surveys.Add(1)
			return []service.Problem{{Name: "a", Node: "n1"}, {Name: "a", Node: "n2"}}
		})
		go w.run(t.Context())
		scrape := func(wantSurveys int32, want ...service.Symptom) {
			t.Helper()
			got := w.scrape()
			synctest.Wait()
			if !slices.Equal(got, want) || surveys.Load() != wantSurveys {
				t.Fatalf("got %v after %d surveys, want %v after %d", got, surveys.Load(), want, wantSurveys)
			}
		}
		time.Sleep(time.Hour)
		scrape(1)
		scrape(1, service.Symptom{Name: "a"}) // its survey waits for the pause
		time.Sleep(time.Hour)
		scrape(3) // the result is too old
	})
}
