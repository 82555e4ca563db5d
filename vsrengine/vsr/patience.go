package vsr

// A peer that is silent may have failed, or TCP may be waiting to send a lost packet again. That takes a
// fixed time and a round trip, and twice as long for a second loss in a row. So a replica has patience with a
// silent peer: Config.LossTicks and three round trips. It has none if it knows more than that the peer is
// silent (Doubt).
//
// A backup sees more silence than the stall: it counts from the last message before the lost one, and the
// owner's clock may be coarse. So it waits at least Config.BlurTicks longer.
//
// The primary measures the round trip to each member with its heartbeats, and tells the member the result
// in the next ones.

// roundTrip is a primary's measurement of the round trip to a peer.
type roundTrip struct {
	ticks uint64
	seq   uint64 // the heartbeat that is being timed; 0 if there is none
	at    uint64 // tick at which it was sent
}

// roundTripMax bounds a measured round trip, in ticks.
const roundTripMax = 200

// sent begins to time a heartbeat, unless another is being timed.
func (t *roundTrip) sent(seq, now uint64) {
	if t.seq == 0 {
		t.seq, t.at = seq, now
	}
}

// answered ends the timing. The result falls at once but rises in steps, so one stall has little effect.
func (t *roundTrip) answered(seq, now uint64) {
	if t.seq != 0 && seq == t.seq {
		t.ticks = min(now-t.at, 2*t.ticks+4, roundTripMax)
	}
	if seq >= t.seq {
		t.seq = 0
	}
}

// toldRoundTrip returns the round trip that this replica tells a peer, or 0. Without patience it matters only
// to a peer that catches up, and only if it is long.
func (r *Replica) toldRoundTrip(p *peer) uint64 {
	if r.cfg.LossTicks == 0 && p.roundTrip.ticks < 2 {
		return 0
	}
	return max(p.roundTrip.ticks, 1)
}

// patience returns how long lost packets may silence a peer with the given round trip.
func (r *Replica) patience(roundTrip uint64) uint64 {
	if r.cfg.LossTicks == 0 {
		return 0
	}
	return uint64(r.cfg.LossTicks) + 3*roundTrip
}

// contactTicks returns for how long a primary counts a peer's last answer as contact. It is longer than
// the patience of a backup, because both the heartbeat and its answer can be held up.
func (r *Replica) contactTicks(p *peer) uint64 {
	return max(uint64(r.cfg.ViewChangeTicks), 2*r.patience(p.roundTrip.ticks))
}

// candidateTicks returns how long this replica waits for the view to begin.
func (r *Replica) candidateTicks() uint64 {
	ticks := r.vc.timeoutTicks + r.diskTicks()
	if p := r.peer(r.primary()); p != nil && p.doubted {
		return ticks
	}
	return ticks + r.patience(r.backup.roundTrip)
}

// SilentTicks returns for how long a node must be silent before that concerns a resting replica: see Rest.
func (c *Config) SilentTicks() int { return max(c.SuspectTicksMin, c.LossTicks*3/4) }

// PendingTicks returns for how long the disk has completed none of the pending writes.
func (r *Replica) PendingTicks() int {
	if r.issued == r.durable {
		return 0
	}
	return int(r.now - r.backlogSince)
}

// SetDiskTicks adapts the timeouts to the disk: a write is expected to take writeTicks, and syncTicksMax replaces
// Config.SyncTicksMax. Safety depends on neither.
func (r *Replica) SetDiskTicks(writeTicks, syncTicksMax int) {
	r.writeTicks, r.cfg.SyncTicksMax = uint64(max(writeTicks, 0)), max(syncTicksMax, 1)
}

// diskTicks is added to a timeout that includes writes. A view change has most: a voter's record, two of the candidate
// and the entries that it lacks, one after the other.
func (r *Replica) diskTicks() uint64 { return 4 * r.writeTicks }
