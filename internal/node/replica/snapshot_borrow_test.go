package replica

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A leader may have asked a follower of which it has heard nothing since a restart. These tests are about that.

func TestLoanOfAnotherBuildIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, nil, nil)
		synctest.Wait()
		b, own := r.g.a.borrower, r.g.Status().Machine.Build
		for build, isTaken := range map[*service.Build]bool{own: true, nil: true, {Version: own.Version, SHA256: "other"}: false} {
			s := &borrowedState{Loan: Loan{Build: build}, staged: b.staged}
			_, _, _, s.History = b.progress.Get()
			if err := b.captures.withState(t.Context(), forOwnBackup, func(_ context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
				defer w.Machine.Release()
				_, err := w.WriteTo(s)
				return err
			}); err != nil {
				t.Fatal(err)
			}
			if err := b.check(t.Context(), LoanRequest{}, s); (err == nil) != isTaken {
				t.Errorf("%+v: %v", build, err)
			}
			s.close()
		}
	})
}

func TestReplicaWithAFindingLendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLeader(t, nil, nil)
		synctest.Wait()
		r.onApplier(func(a *applier) {
			a.divergence.audit.Found = &service.Replay{AnswersOnly: true}
			a.divergence.publishAudit()
		})
		if _, err := r.g.Lend(t.Context(), LoanRequest{}, io.Discard); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("got %v", err)
		}
	})
}
