package replica

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

var _ talkative = (*kv.Machine)(nil)

// alwaysTalkative says that each command may have a long answer.
type alwaysTalkative struct{ fsm.Machine }

func (alwaysTalkative) MayAnswerMuch([]byte) bool { return true }

// TestBatchEndsBeforeItsResultsGetLarge: commands that are committed together are executed in batches
// whose results fit into answerBytesMax.
func TestBatchEndsBeforeItsResultsGetLarge(t *testing.T) {
	r := newRig(t, func(r *rig) {
		r.cfg.Limits.ResultBytes = answerBytesMax / 2
		r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
			m, err := r.shared.factory(ctx)
			return alwaysTalkative{m}, err
		}
	})
	if err := errors.Join(r.commitTogether(7, r.session(1))()...); err != nil || r.sum() != 1_111_111 {
		t.Fatalf("sum %d, %v", r.sum(), err)
	}
	r.shared.mu.Lock()
	defer r.shared.mu.Unlock()
	for _, b := range r.shared.batches {
		if len(b.Entries) > 2 {
			t.Errorf("a batch has %d commands", len(b.Entries))
		}
	}
}
