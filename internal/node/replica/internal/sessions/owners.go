package sessions

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

var (
	// ErrNotYours says that for its sender the session does not exist. So a client whose token has got another name
	// opens a new session, and does not repeat a command that may have happened.
	ErrNotYours = engine.ErrSessionExpired.Because("this session belongs to another token or certificate: open one with another id. " +
		"A new token keeps the sessions of an old one if it is added with 'diarchy access add --replaces'")
	errTaken        = engine.ErrDenied.Because("a session with this id belongs to another token or certificate: choose 128 random bits as the id")
	errOwnerUnknown = engine.ErrBusy.Because("the leader had not yet learned the group's feature level; retry")
)

// holding is the sessions of one owner, as a list. The list is sorted by the position of each session's
// last entry in the log, the oldest first.
type holding struct {
	owner          service.Owner
	count          int
	oldest, newest *Session
	rank           int // the index in holdings.heap
}

// Allows reports whether a sender may use an owner's session.
func Allows(owner, sender service.Owner) bool {
	return owner == sender || owner == 0 || sender == 0
}

func (h *holding) push(s *Session) {
	s.prev, s.after = h.newest, nil
	if h.newest != nil {
		h.newest.after = s
	} else {
		h.oldest = s
	}
	h.newest = s
}

func (h *holding) unlink(s *Session) {
	if s.prev != nil {
		s.prev.after = s.after
	} else {
		h.oldest = s.after
	}
	if s.after != nil {
		s.after.prev = s.prev
	} else {
		h.newest = s.prev
	}
}

func (h *holding) touch(s *Session) {
	if h.newest != s {
		h.unlink(s)
		h.push(s)
	}
}

// largestFirst is a total order. So the top of the heap does not depend on how the heap was built,
// from the log or from a snapshot.
func largestFirst(a, b *holding) int {
	return cmp.Or(cmp.Compare(b.count, a.count), cmp.Compare(a.owner, b.owner))
}

// holdings has a holding for each owner that has a session.
type holdings struct {
	byOwner map[service.Owner]*holding
	heap    holdingHeap
	count   int // of the sessions
}

func (hs *holdings) sorted() []*holding {
	return slices.SortedFunc(slices.Values(hs.heap), largestFirst)
}

func (hs *holdings) add(s *Session, owner service.Owner) {
	h := hs.byOwner[owner]
	if h == nil {
		h = &holding{owner: owner}
		hs.byOwner[owner] = h
		heap.Push(&hs.heap, h)
	}
	s.holding = h
	h.push(s)
	h.count++
	hs.count++
	heap.Fix(&hs.heap, h.rank)
}

func (hs *holdings) remove(s *Session) {
	h := s.holding
	h.unlink(s)
	hs.count--
	if h.count--; h.count > 0 {
		heap.Fix(&hs.heap, h.rank)
		return
	}
	heap.Remove(&hs.heap, h.rank)
	delete(hs.byOwner, h.owner)
}

// victim returns the session that makes room for a new one of the given owner: the oldest of the owner
// with the most sessions. Nobody loses a session to an owner who has as many.
func (hs *holdings) victim(opener service.Owner) *Session {
	most := hs.heap[0]
	if own := hs.byOwner[opener]; own != nil && own.count == most.count {
		return own.oldest
	}
	return most.oldest
}

// holdingHeap implements heap.Interface.
type holdingHeap []*holding

func (q holdingHeap) Len() int           { return len(q) }
func (q holdingHeap) Less(i, j int) bool { return largestFirst(q[i], q[j]) < 0 }

func (q holdingHeap) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].rank, q[j].rank = i, j
}

func (q *holdingHeap) Push(x any) {
	h := x.(*holding)
	h.rank = len(*q)
	*q = append(*q, h)
}

func (q *holdingHeap) Pop() any {
	last := len(*q) - 1
	h := (*q)[last]
	(*q)[last], *q = nil, (*q)[:last]
	return h
}
