package supervisor

import "testing"

func TestChecksOfManyReplicasAreSpread(t *testing.T) {
	for _, c := range []struct{ replicas, perRound, everyRounds int }{
		{1, idleChecksPerRound, 1},
		{32, idleChecksPerRound, 1},
		{3200, idleChecksPerRound, 100},
		{256, activeChecksPerRound, 1},
		{1000, activeChecksPerRound, 4},
	} {
		if isCheckDue(c.everyRounds-1, c.replicas, c.perRound) || !isCheckDue(c.everyRounds, c.replicas, c.perRound) {
			t.Errorf("%+v: another period", c)
		}
	}
}
