package peercalls

import (
	"github.com/diarchy/diarchy/framework/engine"
)

func MemberIDs(m engine.Membership) []engine.NodeID {
	ids := make([]engine.NodeID, len(m.Members))
	for i := range m.Members {
		ids[i] = m.Members[i].ID
	}
	return ids
}
