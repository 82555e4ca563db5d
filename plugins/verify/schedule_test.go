package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A timetable records at which seconds of simulated time the checks of a schedule run.
type timetable struct {
	mu    sync.Mutex
	began time.Time
	runs  map[string][]string
}

// lasting makes a check take some seconds, and then return an error.
func (tt *timetable) lasting(c check, seconds time.Duration, err error) check {
	c.run = func(ctx context.Context, v *verifier, _ [][]byte) (string, error) {
		from := time.Since(tt.began)
		notify.Sleep(ctx, seconds*time.Second)
		name := c.name
		if v.processes.only != nil {
			name = "experiment"
		}
		tt.mu.Lock()
		defer tt.mu.Unlock()
		tt.runs[name] = append(tt.runs[name], fmt.Sprintf("%.0f-%.0f", from.Seconds(), time.Since(tt.began).Seconds()))
		return "", err
	}
	return c
}

func TestSchedule(t *testing.T) {
	broken, unknown := errors.New("broken"), noVerdict(errors.New("no disk"))
	for name, c := range map[string]struct {
		checks   func(tt *timetable) []check
		runs     map[string]string
		outcomes string
		err      error
	}{
		"memory runs beside the survey, and the report keeps its order": {
			checks: func(tt *timetable) []check {
				return []check{
					tt.lasting(check{name: "a"}, 9, nil), tt.lasting(check{name: "b", needs: "a"}, 1, nil),
					tt.lasting(check{name: memory}, 3, nil),
				}
			},
			runs:     map[string]string{memory: "0-3", "a": "2-11", "b": "3-4"},
			outcomes: "a ok, b ok, memory ok",
		},
		"a check runs alone": {
			checks: func(tt *timetable) []check {
				return []check{
					tt.lasting(check{name: "a"}, 3, nil), tt.lasting(check{name: "b", alone: true}, 1, nil), tt.lasting(check{name: "c"}, 1, nil),
				}
			},
			runs:     map[string]string{"a": "2-5", "b": "5-6", "c": "6-7"},
			outcomes: "a ok, b ok, c ok",
		},
		"a fault blocks checks that have run, and is explained alone": {
			checks: func(tt *timetable) []check {
				return []check{
					tt.lasting(check{name: "a"}, 1, broken), tt.lasting(check{name: "b", needs: "a"}, 4, unknown),
					tt.lasting(check{name: "c", needs: "b", alone: true}, 1, nil), tt.lasting(check{name: "d"}, 1, nil),
				}
			},
			runs:     map[string]string{"a": "2-3", "b": "2-6", "experiment": "6-7 7-8", "d": "8-9"},
			outcomes: "a failed, b blocked, c blocked, d ok",
		},
		"a check without a verdict ends the others": {
			checks: func(tt *timetable) []check {
				return []check{tt.lasting(check{name: "a"}, 1, unknown), tt.lasting(check{name: "b"}, 60, nil)}
			},
			runs: map[string]string{"a": "2-3", "b": "2-3"},
			err:  fsmtest.ErrNoVerdict,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tt := &timetable{began: time.Now(), runs: map[string][]string{}}
				v := &verifier{processes: &processes{language: inGo}}
				measured := make(chan struct{})
				time.AfterFunc(2*time.Second, func() { close(measured) })
				s := v.startChecks(t.Context(), c.checks(tt), 2, measured)
				err := s.report(t.Context())
				s.stop()
				var outcomes []string
				for _, o := range v.report.Checks {
					outcomes = append(outcomes, o.Name+" "+string(o.Result))
				}
				if got := strings.Join(outcomes, ", "); got != c.outcomes || !errors.Is(err, c.err) {
					t.Errorf("%q, %v; expected %q, %v", got, err, c.outcomes, c.err)
				}
				for name, want := range c.runs {
					if !slices.Equal(tt.runs[name], strings.Fields(want)) || len(tt.runs) != len(c.runs) {
						t.Fatalf("the checks ran at %v, expected %v", tt.runs, c.runs)
					}
				}
			})
		})
	}
}
