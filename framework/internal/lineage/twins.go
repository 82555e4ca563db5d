package lineage

import (
	"cmp"
	"time"
)

// outranks decides between twins. It is a total order, so of two stamps exactly one wins. A node that knows that it is
// a copy loses. So does the one with fewer marks, which lacks one that the other has shown, or else the later start.
func (s stamp) outranks(twin stamp) bool {
	if s.refused != twin.refused {
		return twin.refused
	}
	return cmp.Or(cmp.Compare(s.past.Newest().Count, twin.past.Newest().Count), cmp.Compare(twin.began, s.began), cmp.Compare(s.start, twin.start)) > 0
}

// twinStampFor is longer than a handshake. Twins may call each other at the same time, and both must judge
// the same two stamps in both calls. So a node keeps the one that it has shown to a twin for this long.
const twinStampFor = 30 * time.Second

// ShowTwin returns the stamp for a process that may have this node's id.
func (k *Keeper) ShowTwin() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Now().After(k.twinStampUntil) {
		k.twinStamp = k.stamp(Mark{})
	}
	k.twinStampUntil = time.Now().Add(twinStampFor)
	return k.twinStamp.encode()
}

// CheckTwin takes the stamp of a process on a host that has answered to this node's id. Call it after ShowTwin.
func (k *Keeper) CheckTwin(host string, shown []byte) {
	twin, err := decodeStamp(shown)
	if err != nil || len(shown) == 0 || twin.start == k.start { // the last is this process, at another of its addresses
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	switch own, count := k.twinStamp, twin.past.Newest().Count; {
	case count == 0 && own.past.Newest().Count == 0: // below level.Lineage, nothing tells which one has served
	case own.outranks(twin):
		k.noteConflict("has met a copy of itself on " + host + ", which then had to end: delete that one's data directory")
	default:
		k.refuse(Refusal{Proof: "the node was already running on " + host, Twin: true, Count: count})
	}
}
