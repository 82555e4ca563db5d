package vsrengine

// The journal reserves room on the disk before the core gets a batch (journal.Admits). The reserved
// room must also suffice for view records: without them, the replica could not vote.
//
// A group that has only had small batches reserves little room. Before the core gets the first large
// batch, the journal reserves more. If the disk is too full for this, the core does not get the
// batch. The core also does not get a batch if the disk hangs and the writes that wait for the disk
// need all the reserved room.

// admits reports whether the core may have the entries of a message now. If not, admits keeps the
// message, and stepHeld tries again later. But if the disk is full or too many messages wait already,
// admits drops the message.
func (e *replica) admits(a *arrival) bool {
	if len(a.message.Entries) == 0 {
		return true
	}
	bytes := 0
	for i := range a.message.Entries {
		bytes += len(a.message.Entries[i].Body)
	}
	if e.unstored > 0 && e.unstored+bytes > e.set.batchBytes {
		e.handleOutput() // pass the accepted entries to the journal: once they are written, it admits a batch of any size
		e.unstored = 0
	}
	if e.journal.Admits(e.unstored + bytes) {
		e.unstored += bytes
		return true
	}
	if e.full {
		e.held = nil // the core drops new entries while the disk is full
	} else if len(e.held) < max(heldMax, e.set.pipeline) {
		e.held = append(e.held, *a)
	}
	return false
}

// heldMax is how many messages may wait for room on the disk, unless the pipeline is longer. Further
// messages are dropped, and their senders repeat them.
const heldMax = 16

// stepHeld gives the waiting messages to the core, because the journal may have more room now.
func (e *replica) stepHeld() {
	held := e.held
	e.held = nil
	for i := range held {
		e.step(&held[i])
	}
	e.stepEarly()
}
