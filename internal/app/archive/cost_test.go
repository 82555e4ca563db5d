package archive

import (
	"testing"
	"time"
)

// The rows are those of the manual's table, in MiB.
func TestWhatStatesCost(t *testing.T) {
	const days, mib = 210, 1 << 20
	for _, row := range []struct{ state, logPerDay, statesPerDay, piecesMax int64 }{
		{1, 5, 11, 1000}, {100, 5, 42, 25600}, {10240, 5, 1463, 75000}, {100, 10240, 10240, 106},
	} {
		piecesPerDay := int64(24 * time.Hour / usualPace.Every)
		var stored, longest int64
		now := tip{newest: &state{size: row.state * mib}}
		for range days * piecesPerDay {
			p := piece{after: now.end.Position, size: row.logPerDay * mib / piecesPerDay}
			p.Position = p.after + 8
			now.add(p)
			now.trim()
			if _, due := now.stateDue(usualPace, 0); due {
				stored, longest = stored+row.state, max(longest, now.count)
				now.count, now.bytes = 0, 0
			}
		}
		if got := stored / days; got > row.statesPerDay || got < row.statesPerDay*9/10 || longest != row.piecesMax {
			t.Errorf("%+v: %d MiB a day, and up to %d pieces", row, got, longest)
		}
	}
}
