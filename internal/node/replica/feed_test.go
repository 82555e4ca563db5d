package replica

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/level"
)

// Such a state has the position before the upgrade's entry, and that entry's time. Every release has written them.
func TestStateFromAPendingUpgradeIsOfTheGroupsOwnPast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, ctx := newTwoVersions(t, func(r *rig) {
			atLevel(level.Max)(r)
			r.engine.KeepLog = true // the spool may lack the first entries
		}), t.Context()
		feed := v.g.Feed(SpoolLimits{SegmentBytes: 1 << 20, Bytes: 1 << 20})
		defer feed.Close()
		v.expectAdd(1, 1)
		v.must(v.g.proposer.followLevel(ctx))
		time.Sleep(100 * time.Millisecond)
		_, unblock := v.second.block("restore", false)
		upgraded := make(chan error, 1)
		go func() { upgraded <- v.upgrade() }()
		synctest.Wait()
		v.engine.Hold() // the outcome
		unblock()
		synctest.Wait()

		exact := feed.Applied()
		var stateFile, pieceFile bytes.Buffer
		state, err := feed.WriteState(ctx, exact.Position, &stateFile)
		if v.must(err); state.End.Position != exact.Position || state.End.Time <= exact.Time {
			t.Fatalf("the state %+v is not ahead of %+v", state.End, exact)
		}
		expectRecalls := func(when string) {
			t.Helper()
			foreign := state.End
			foreign.Time += int64(time.Millisecond)
			own, err := feed.Recalls(ctx, state.End, 0)
			v.must(err)
			piece, err := feed.Recalls(ctx, exact, exact.Position)
			v.must(err)
			other, err := feed.Recalls(ctx, foreign, 0)
			if v.must(err); own != PastOwn || piece != PastOwn || other != PastForeign {
				t.Errorf("%s: the state is %v, the end of a piece %v, and a point of another past %v", when, own, piece, other)
			}
		}
		expectRecalls("during the upgrade")
		v.engine.FailSnapshots(errors.New("so that the state stays the newest snapshot"))
		v.engine.Release()
		v.must(<-upgraded)
		expectRecalls("after the upgrade")

		feed.Reach(exact)
		piece, err := feed.WritePiece(ctx, exact.Position, feed.Applied(), &pieceFile)
		v.must(err)
		j := NewJoiner(io.Discard, v.g.Identity(), piece.End, piece.End.Position)
		defer j.Close()
		v.must(j.Add(state, &stateFile))
		v.must(j.Add(piece, &pieceFile))
	})
}
