package catalogue

import (
	"testing"

	"github.com/diarchy/diarchy/internal/level"
)

// Otherwise the group would ignore the cluster's leader zones for ever.
func TestLeaderPlaceEndsWithItsNode(t *testing.T) {
	for at, stays := range map[int]bool{level.LeaderPlacesEnd - 1: true, level.LeaderPlacesEnd: false} {
		s := &State{Level: at, Nodes: []Node{{ID: "a"}}, Groups: make([]Group, 1)}
		s.Groups[0].LeaderNode = "a"
		if err := s.forget(Command{Target: "a"}); err != nil || (s.Groups[0].LeaderNode == "a") != stays {
			t.Errorf("at level %d: %v, the place is %q", at, err, s.Groups[0].LeaderNode)
		}
	}
}
