package sharedlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/memfs"
)

func TestCheckpointAsksOneWriterAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		var writers []*Writer
		for range 3 {
			w, _ := r.writer()
			r.append(w, "deferred")
			writers = append(writers, w)
		}
		expectAsked := func(when string, want int) {
			t.Helper()
			synctest.Wait()
			for i, w := range writers {
				if isAsked := len(w.Due()) > 0; isAsked != (i < want) {
					t.Errorf("%s: writer %d is asked: %t", when, i, isAsked)
				}
			}
		}
		time.Sleep(checkpointEvery)
		expectAsked("at the beginning", 1)
		writers[0].Flushed()
		expectAsked("after the first has flushed", 2)
		time.Sleep(flushPatience)
		expectAsked("while the second hangs", 3)
	})
}
