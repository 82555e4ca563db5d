package staging

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

func TestReaderIsEndedWhileMostOfTheRoomIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var taken atomic.Int64
		b := NewBudget(func() service.Room {
			return service.Room{Size: 1000 << 20, Free: 300<<20 - taken.Load(), Reserve: 100 << 20}
		})
		ctx, done := b.WatchReader(t.Context())
		defer done()
		for _, step := range []struct {
			taken int64
			want  error
		}{{150 << 20, nil}, {0, nil}, {50 << 20, nil}, {51 << 20, ErrReaderTakesDisk}} {
			taken.Store(step.taken)
			time.Sleep(time.Second)
			if got := context.Cause(ctx); got != step.want {
				t.Errorf("with %d MiB taken: got %v, want %v", step.taken>>20, got, step.want)
			}
		}
	})
}
