package clustersim

import "testing"

func TestFormerMembersWhoseNamesWereReusedStop_extended(t *testing.T) {
	p := smallPlan("vsr", atSecond(3, "lost quorum whose names are reused"))
	expect(t, "", p)
}

func TestSurvivorThatMissedASwitchIsRecovered_extended(t *testing.T) {
	p := smallPlan("raft", atSecond(3, "lost quorum after a switch"))
	p.Setup.Nodes = 4 // one more, to tell the survivor of the switch's end
	expect(t, "", p)
}
