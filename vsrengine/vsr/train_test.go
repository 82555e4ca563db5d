package vsr

import (
	"slices"
	"testing"
)

func TestTrain(t *testing.T) {
	var tr train
	for i, step := range []struct {
		position, now, roundTrip uint64
		sent                     []uint64
	}{
		{0, 100, 8, []uint64{0}},           // the first piece goes alone
		{10, 120, 8, []uint64{10, 20}},     // then two are on a slow link
		{20, 128, 8, []uint64{30, 40, 50}}, // and more if pieces arrive quickly
		{20, 130, 8, []uint64{20}},         // a repeated request gets one piece
		{30, 131, 8, nil},                  // and nothing is sent ahead after it
		{30, 150, 8, []uint64{30}},         // after a second repetition, the others count as lost
		{40, 151, 8, []uint64{40}},
		{45, 152, 8, []uint64{45}}, // no piece ends here
	} {
		var sent []uint64
		tr.answer(step.position, step.now, step.roundTrip, func(after uint64, _ bool) uint64 {
			if after < 100 {
				sent = append(sent, after)
			}
			return min(after+10, 100)
		})
		if !slices.Equal(sent, step.sent) {
			t.Fatalf("step %d: sent %v", i, sent)
		}
	}
}
