package engine

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestThrottledSyncsShareAQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewDiskFaults()
		f.Set(DiskFault{IOPS: 10, Slow: 50 * time.Millisecond})
		var done atomic.Int32
		for range 100 {
			go func() {
				if f.Sync() == nil {
					done.Add(1)
				}
			}()
		}
		time.Sleep(2 * time.Second)
		if done.Load() != 20 {
			t.Errorf("%d syncs in two seconds", done.Load())
		}
		f.Set(DiskFault{})
		synctest.Wait()
		if done.Load() != 100 {
			t.Errorf("only %d syncs have ended with the fault", done.Load())
		}
	})
}
