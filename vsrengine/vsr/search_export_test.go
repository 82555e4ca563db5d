package vsr

import "math/rand/v2"

// PrepareForSearch makes a replica cheap to copy and to compare. It gets the search's generator, so that
// it has no random state of its own, and the smallest ring that holds its log.
func (r *Replica) PrepareForSearch(rng *rand.Rand) {
	old := r.log
	r.rng, r.log = rng, oplog{first: old.first, head: old.first - 1, ring: make([]slot, 1)}
	r.log.extend(old.head)
	for op := old.first; op <= old.head; op++ {
		*r.log.at(op) = *old.at(op)
	}
}

// ForceViewChange does what a quorum of suspicions does. They promise nothing (D5), so they may come at any time.
func (r *Replica) ForceViewChange() {
	if r.role == Voter && !r.booting && !r.held && (r.phase == Normal || r.phase == ViewChange) {
		r.enterView(r.view + 1)
		r.check()
	}
}
