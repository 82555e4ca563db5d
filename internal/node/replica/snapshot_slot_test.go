package replica

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

func TestStatusNamesTheHolderOfTheCapture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, nil, nil)
		r.mustAdd(1, service.Session{})
		r.must(r.g.a.captures.withState(t.Context(), forBackup, func(_ context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
			defer w.Machine.Release()
			time.Sleep(time.Minute) // the bubble's clock
			if got := r.g.Status().Capture; got != (service.CaptureStatus{For: "a backup", Lasted: time.Minute}) {
				t.Errorf("during a backup: %+v", got)
			}
			return nil
		}))
		if got := r.g.Status().Capture; got != (service.CaptureStatus{}) {
			t.Errorf("after it: %+v", got)
		}
	})
}
