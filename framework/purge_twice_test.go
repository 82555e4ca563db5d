package framework_test

import (
	"context"
	"sync"
	"testing"
	"time"
)

// Either purge may be incomplete, but neither may wait for an era that nobody begins.
func TestTwoPurgesAtOnce_extended(t *testing.T) {
	for _, apart := range []time.Duration{0, 5 * time.Millisecond, 20 * time.Millisecond, 50 * time.Millisecond, 200 * time.Millisecond} {
		switching(t, plainKV, func(t *testing.T, r *switchRig) {
			r.writeAndDelete()
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute) // virtual, and less than a replica waits for an era
			defer cancel()
			var purges sync.WaitGroup
			for range 2 {
				purges.Go(func() {
					if _, err := r.admin().Purge(ctx, "g", false); ctx.Err() != nil {
						t.Errorf("%v apart: %v", apart, err)
					}
				})
				time.Sleep(apart)
			}
			purges.Wait()
		})
	}
}
