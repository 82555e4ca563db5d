package archive_test

import (
	"fmt"
	"path"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// awaitLastPiece returns soon after the leader of "g" has stopped appending.
func (r *rig) awaitLastPiece() (key string) {
	for {
		before := r.keys("log")
		time.Sleep(3 * r.pace.Every)
		if len(r.keys("log")) == len(before) {
			return before[len(before)-1]
		}
	}
}

// plantRival stores an object of another past that ends at the same position as a piece. Leaders read only its name.
func (r *rig) plantRival(piece, folder string) {
	r.t.Helper()
	var end service.LogPoint
	var suffix string
	_, err := fmt.Sscanf(path.Base(piece), "%d-%d-%d-%s", &end.Position, &end.Number, &end.Time, &suffix)
	r.must(err)
	if folder == "states" {
		suffix = "0-true"
	}
	name := fmt.Sprintf("%020d-%d-%d-%s", end.Position, end.Number, end.Time-int64(time.Millisecond), suffix)
	r.store.Swap(path.Join(piece, "../..", folder, name), []byte("another past"))
}

// A copy of the group checks the line just before this leader appends, and its upload completes just after. It begins no
// line of its own, because it is shut down or its feature level is too low. A restore would take its object.
func TestALeaderNoticesACopyThatWroteAtTheSameMoment_long(t *testing.T) {
	for name, c := range map[string]struct {
		folder string
		atEnd  bool
		within time.Duration
	}{
		"a piece at the end":     {"log", true, 10 * testPace.Every},
		"a state at the end":     {"states", true, 10 * testPace.Every},
		"a state before the end": {"states", false, 10 * testPace.Every},
		"a piece before the end": {"log", false, 460 * testPace.Every}, // the hourly check
	} {
		t.Run(name, func(t *testing.T) {
			onEachEngine(t, testPace, func(t *testing.T, r *rig) {
				r.propose("a")
				r.rest()
				piece := r.awaitLastPiece()
				r.propose("b")
				if last := r.awaitLastPiece(); c.atEnd {
					piece = last
				}
				r.plantRival(piece, c.folder)
				time.Sleep(c.within)
				r.expectForked(true)
				r.choose()
				r.expectForked(false)
				r.expect(latest, "a@1 b@1")
			})
		})
	}
}
