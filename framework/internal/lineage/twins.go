package lineage

// yieldsTo decides whether the node with this stamp ends for a twin. In the stamps of twins, "yours" is the sender's
// own newest mark that another node has stored. A later one may be all that a process has done after a long pause.
//
// The twin's stamp may be seconds old, and yet never both yield. A mark that one lacks it lacks for ever, so only one
// of the two can be behind the other, and one that has yielded makes no more marks and says so in its stamps.
//
// If each has a mark that the other lacks, neither yields: the number of marks does not tell a node from its
// double in a cloned cluster. The other nodes know, and the one that they refuse yields then. The same holds for a
// twin that is ahead by a leap, because the operator may have accepted it for a cloned cluster.
func (s stamp) yieldsTo(twin stamp) bool {
	lacks, twinLacks := !s.past.Has(twin.yours), !twin.past.Has(s.yours)
	switch {
	case twin.standing == ended:
		return false
	case s.standing != twin.standing:
		return s.standing != sound
	case lacks || twinLacks:
		return !twinLacks && !twin.past.leaptSince(s.yours)
	case s.began != twin.began:
		return s.began > twin.began
	}
	return s.start > twin.start
}

// ShowTwin returns the stamp for a process that may have this node's id.
func (k *Keeper) ShowTwin() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.stamp(k.witnessed).encode()
}

// CheckTwin takes the stamp of a process on a host that has answered to this node's id.
func (k *Keeper) CheckTwin(host string, shown []byte) {
	twin, err := decodeStamp(shown)
	if err != nil || len(shown) == 0 || twin.start == k.start { // the last is this process, at another of its addresses
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	switch own := k.stamp(k.witnessed); {
	case twin.yours.Count == 0 && own.yours.Count == 0: // below level.Lineage, nothing tells which one has served
	case own.yieldsTo(twin):
		k.refuse(Refusal{Proof: "the node was already running on " + host, Twin: true, Count: twin.past.Newest().Count})
	case twin.yieldsTo(own):
		k.noteConflict("has met a copy of itself on " + host + ", which has ended and does not start again")
	default:
		k.noteConflict("has met a process with its id on " + host + ", and each has a state that the other lacks: stop the one that is a copy")
	}
}
