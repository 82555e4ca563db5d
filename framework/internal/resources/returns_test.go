package resources

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestWhatAReturnNeeds(t *testing.T) {
	leader := &service.ReplicaStatus{Number: 9, Usage: service.Usage{Size: 100}, Consumers: []service.ConsumerStatus{{Bytes: 30}, {Bytes: 20}}}
	for name, c := range map[string]struct {
		number               uint64
		isDurable, hasFailed bool
		memory               int64
		copies               bool
	}{
		"in memory":                        {8, false, false, 130, true},
		"in memory, and nothing is new":    {9, false, false, 130, false},
		"in memory, only acknowledgements": {9, false, true, 130, true},
		"durable":                          {8, true, false, 30, false},
		"durable, and its log did not fit": {8, true, true, 30, true},
	} {
		memory, copies := MemoryToReturn(leader, c.isDurable), ReturnsFromCopy(&service.ReplicaStatus{Number: c.number}, leader, c.isDurable, c.hasFailed)
		if memory != c.memory || copies != c.copies {
			t.Errorf("%s: needs %d bytes, copies: %t", name, memory, copies)
		}
	}
}
