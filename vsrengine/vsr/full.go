package vsr

// A full disk. View records have reserved space, so the replica can still vote with the
// log it has. It stores and acknowledges nothing more, and leads only if nobody else
// can.

// Full tells the replica that its disk has become full, or that it has room again.
func (r *Replica) Full(on bool) {
	r.Wake()
	if r.full == on {
		return
	}
	r.full = on
	if on && r.fetch.seal == 0 {
		r.fetch = fetch{}
	}
	if on {
		r.trim(nil) // what is kept for peers may be what fills the disk
	}
	switch {
	case r.held || r.booting:
	case on:
		r.handOverIfFull()
	default:
		r.backup.unanswered = 0
		r.askState()
		r.tryBeginView()
	}
	r.check()
}

// cannotStore reports whether the disk has no room for entries. Memory mode needs no
// disk for them.
func (r *Replica) cannotStore() bool { return r.full && !r.cfg.Memory }

// handOverIfFull makes a primary with a full disk hand over to another voter. A primary
// that is announcing the next epoch does not hand over, because its own epoch has
// ended.
func (r *Replica) handOverIfFull() bool {
	if !r.cannotStore() || len(r.voters) == 1 || !r.started() || r.prim.announcement != nil {
		return false
	}
	r.handOver(r.nextLiveView())
	return true
}

// declineView is called on a candidate that could not lead its view because its disk is
// full. The candidate hands over to another voter, but only once. After that it waits
// for the timeouts. Otherwise replicas with full disks would pass the view among
// themselves at network speed.
func (r *Replica) declineView() {
	if r.vc.declined {
		return
	}
	r.vc.declined = true
	r.handOver(r.nextLiveView())
}
