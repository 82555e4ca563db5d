package pending

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

func TestAcknowledgementsHaveAReserve(t *testing.T) {
	p := New(1, 10)
	for i, c := range []*Call{{}, {}, {Control: codec.ControlConsumer}} {
		if isTaken := p.AddLocked(c, 0, 10, 0, nil) != 0; isTaken != (i != 1) {
			t.Errorf("entry %d: %v", i, isTaken)
		}
	}
}

func TestAWaiterIsCompletedOnce(t *testing.T) {
	table, completed := New(4*slotsMin, 1<<20), map[int]int{}
	c := NewCall(3*slotsMin, func(i int, _ service.Receipt, _ error) { completed[i]++ })
	var refs []uint64
	for i := range 3 * slotsMin { // the slots must grow
		refs = append(refs, table.AddLocked(c, i, 1, 0, nil))
	}
	for _, ref := range refs[:slotsMin] {
		table.Complete(ref, service.Receipt{}, nil)
		table.Complete(ref, service.Receipt{}, nil)
	}
	if err := table.Verify(); err != nil || table.Len() != 2*slotsMin {
		t.Fatal(table.Len(), err)
	}
	table.FailAll(engine.ErrMaybe)
	for i := range refs {
		if completed[i] != 1 {
			t.Errorf("command %d was completed %d times", i, completed[i])
		}
	}
}

func TestVerifyFindsAWrongCount(t *testing.T) {
	table := New(1, 10)
	table.bytes = 1
	if table.Verify() == nil {
		t.Error("an empty table may have bytes")
	}
}
