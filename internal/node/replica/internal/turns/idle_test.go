package turns

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

// On a slow disk, one commit may take longer than the time after which a node counts as idle.
func TestNodeIsNotIdleWhileACommitIsAwaited(t *testing.T) {
	n := NewNeighbours()
	q := New(t.Context(), Config{Node: n, Engine: func([]engine.Proposal) {}})
	q.Propose(make([]engine.Proposal, 2))
	for left := 2; left >= 0; left-- {
		if IsIdle(n) != (left == 0) {
			t.Errorf("wrong with %d proposals in flight", left)
		}
		q.Resolved(min(left, 1))
	}
}
