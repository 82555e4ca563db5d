package clustersim

import "testing"

func TestGroupFromAnotherWorks_long(t *testing.T) {
	const signUp = "create a group from another"
	for _, engine := range []string{"raft", "vsr"} {
		t.Run(engine, func(t *testing.T) {
			expect(t, "", smallPlan(engine, atSecond(1, signUp), atSecond(3, "destroy a group"), atSecond(4, "restart a node")))
		})
	}
}
