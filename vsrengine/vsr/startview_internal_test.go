package vsr

import "testing"

// With a long pipeline, the headers of a StartView may reach so far below the log's first op that
// their places in the ring are those of later ops.
func TestAdoptLogSkipsAppliedOps(t *testing.T) {
	r := &Replica{log: newLog(3), applied: 2}
	head := r.applied + Op(len(r.log.ring))
	headers := make([]Header, head)
	for i := range headers {
		headers[i].Op = Op(i + 1)
	}
	headers[0].Checksum = 7
	headers[head-1].Checksum, headers[head-1].Parent = 9, 8
	r.adoptLog(headers, head)
	if s := r.log.at(head - 1); s.Op != head-1 || s.linked {
		t.Errorf("the slot of the unknown op %d is %+v", head-1, s)
	}
}
