package digests

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestAFileThatTheNewBuildHasFilledIsNotKept(t *testing.T) {
	var o Origin
	for _, s := range []Start{{End: 9}, {StoredTo: 7, End: 9}} { // the second after a crash in the replay
		o.load(s)
		if o.changeBuild(s); o.Kept || o.FormerTo != 9 || o.Unconfirmed != 1 {
			t.Errorf("after %+v: %+v", s, o)
		}
	}
	o = Origin{FormerTo: 9, Kept: true}
	if o.load(Start{Snapshot: 4, End: 12}); o.Kept || o.Unconfirmed != 5 {
		t.Errorf("after the loss of the file: %+v", o)
	}
}

func TestOnlyAllHashesConfirmAReplay(t *testing.T) {
	for results, want := range map[string]bool{"1k 1n 1n": true, "2k 1n 1n": false, "1n 1n x": false} {
		var d State
		judge(t, &d, results, noon, time.Millisecond)
		o := Origin{Unconfirmed: 1}
		if o.Confirm(&d.States, 0); o.Unconfirmed == 0 {
			t.Errorf("%s: a verdict on an earlier state machine counts", results)
		}
		if o.Confirm(&d.States, d.States.Last.At); (o.Unconfirmed == 0) != want {
			t.Errorf("%s: %+v", results, o)
		}
	}
}

func TestAChangeThatWasTakenBackHidesNoLaterOne(t *testing.T) {
	var a Audit
	for i, sum := range []string{"old", "new", "old", "new"} {
		at := engine.Position(10 * i)
		a.Begin(Start{StoredTo: at, End: at})
		a.Meet(Machine{Build: service.Build{SHA256: sum}}, 0)
	}
	if !a.Origin.Kept || a.Origin.FormerTo != 30 {
		t.Errorf("%+v", a.Origin)
	}
}
