package clustersim

import (
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
)

func TestGroupFromAnotherWorks_long(t *testing.T) {
	const signUp = "create a group from another"
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			expect(t, "", smallPlan(engine, atSecond(1, signUp), atSecond(3, "destroy a group"), atSecond(4, "restart a node")))
		})
	}
}

func TestStaleBuildIsRefused_long(t *testing.T) {
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			expect(t, "", smallPlan(engine, atSecond(3, "deploy a stale build"), atSecond(3, "transfer a leadership"), atSecond(5, operator.RevertKind)))
		})
	}
}
