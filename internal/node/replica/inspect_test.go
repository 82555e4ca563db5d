package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/inspect"
)

func TestExamplesAreRetriedUntilThereAreSome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		r := newRig(t, func(r *rig) {
			r.shared.examples = func(context.Context, uint64, int) ([][]byte, error) {
				if attempts.Add(1) == 1 {
					return nil, errors.New("too slow")
				}
				return [][]byte{[]byte("big")}, nil
			}
		})
		shownAfter := func(d time.Duration) [][]byte {
			time.Sleep(d)
			r.g.Activity(t.Context(), service.ActivityQuery{})
			synctest.Wait()
			return r.g.Activity(t.Context(), service.ActivityQuery{}).ExampleCommands
		}
		for range 2 {
			if shown := shownAfter(inspect.ExamplesRetry / 2); len(shown) != 0 || attempts.Load() != 1 {
				t.Fatalf("before the retry: %q after %d attempts", shown, attempts.Load())
			}
		}
		for range 2 {
			if shown := shownAfter(inspect.ExamplesRetry); len(shown) != 1 || attempts.Load() != 2 {
				t.Fatalf("after the retry: %q after %d attempts", shown, attempts.Load())
			}
		}
	})
}
