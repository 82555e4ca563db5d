package progress

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestAReplayDoesNotSetProgressBack(t *testing.T) {
	history := engine.UUID{1}
	tracker := New(history, func() {})
	tracker.Set(9, 5, 100, history)
	tracker.Set(3, 1, 50, history)
	if at, number, now, _ := tracker.Get(); at != 9 || number != 5 || now != 100 {
		t.Errorf("position %d, number %d, time %d", at, number, now)
	}
}

func TestEndedHistoriesAreRemembered(t *testing.T) {
	first, second := engine.UUID{1}, engine.UUID{2}
	tracker := New(first, func() {})
	tracker.Set(9, 70, 0, second)
	if history, after := tracker.HistoryStart(); history != second || after != 70 {
		t.Errorf("history %v begins after %d", history, after)
	}
	if !tracker.HasHad(first) || tracker.HasHad(second) {
		t.Error("only the first history has ended")
	}
}

func TestHowAWaitEnds(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*Tracker)
		want error
	}{
		"reached":     {func(tracker *Tracker) { tracker.Set(5, 0, 0, engine.UUID{}) }, nil},
		"interrupted": {func(tracker *Tracker) { tracker.Interrupt(engine.ErrHalted) }, engine.ErrHalted},
		"closed":      {(*Tracker).End, engine.ErrStopped},
	} {
		began, ended := make(chan struct{}), make(chan error)
		tracker := New(engine.UUID{}, func() { close(began) })
		go func() { ended <- tracker.WaitAt(t.Context(), 5) }()
		<-began
		tracker.Set(4, 0, 0, engine.UUID{})
		if !tracker.IsAwaited() {
			t.Errorf("%s: an earlier position has ended the wait", name)
		}
		c.end(tracker)
		if err := <-ended; !errors.Is(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
