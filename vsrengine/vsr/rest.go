package vsr

// The replicas of an idle group rest: the primary sends no heartbeats, and no replica needs
// ticks. Instead, the nodes regularly send each other a short message, the beat. One beat serves
// all resting groups that its two nodes share. The owner of a replica tells it how long the other
// nodes have been silent (Rested).
//
// An idle primary offers the rest in a heartbeat, which then has the Checksum of the log's
// head. A backup that is idle too, and has the same head, repeats the Checksum in its answer
// and rests from then on. The primary repeats the offer in its next heartbeats, until all members
// have agreed, except those that have been silent for long. Then the primary rests, too.
//
// A member that is not part of the primary's rest is absent. A member also becomes absent if its
// node falls silent during the rest. The primary keeps resting while the others are a quorum, so
// a node's failure does not wake the groups that only lose a backup. From time to time the primary
// sends a heartbeat to the absent members, because a new replica waits until it is addressed.
//
// An input ends a replica's rest (wakeFor and StopRestingWith have exceptions), and so do missing
// beats of the primary or of a quorum. A replica whose rest ends usually tells the others: the
// primary by its next heartbeat, a backup by a CommitOK without a Checksum. If this CommitOK is lost,
// the primary continues to rest. Then the backup suspects the primary, and its StartViewChange ends
// the primary's rest. A rest also ends after a limited time: at most RestTicks on the primary, and
// twice as long on a backup. So a replica that rests by mistake soon stops.
//
// Only timers depend on the rest. Commits, reads and votes need the same messages as always.

// rest is the state of a rest, on the primary and on a backup.
type rest struct {
	on    bool
	until uint64
	due   uint64 // when Rested must be called: at "until", or earlier for the next heartbeat to absent members
	seq   uint64 // number of the heartbeat that offered the rest; on the primary, of the first one
	ended uint64 // when Wake ended this rest, or 0
}

// Rest returns for how many ticks the resting replica has nothing to do, or 0 if it does not rest.
// While the replica rests, its owner does not call Tick. Instead, the owner calls
//
//   - Rested before every other input,
//   - Rested when these ticks have passed,
//   - Rested when a node that the replica relies on (RestsWith) has been silent for
//     Config.SilentTicks.
//
// Whether the replica rests or not, the owner calls StopRestingWith when a member may have stopped
// or restarted.
func (r *Replica) Rest() int {
	if !r.rest.on {
		return 0
	}
	return int(max(r.rest.due, r.now+1) - r.now)
}

// RestsWith reports whether this replica rests and relies on the beats of a member's node.
func (r *Replica) RestsWith(id ID) bool {
	if !r.rest.on {
		return false
	}
	if !r.isPrimary() {
		return id == r.primary()
	}
	p := r.peer(id)
	return p != nil && p.agreedTo >= r.rest.seq
}

// StopRestingWith tells the replica that the beats of a member's node no longer show that the
// member is alive, for example because a connection to that node was lost or renewed. The member
// must agree to a rest again.
func (r *Replica) StopRestingWith(id ID) {
	p := r.peer(id)
	switch {
	case p == nil:
	case r.isPrimary():
		p.agreedTo = 0
		r.keepRestingOrWake()
	case id == r.primary():
		r.Wake()
	}
}

// Rested tells a resting replica how many ticks have gone by since the last call, or since the
// rest began. The function "silent" returns how many ticks ago the last message came from a
// member's node.
func (r *Replica) Rested(ticks uint64, silent func(ID) uint64) {
	if !r.rest.on {
		return
	}
	r.now += ticks
	if r.isPrimary() {
		r.primaryRested(silent)
	} else {
		b := &r.backup
		b.heardAt = max(b.heardAt, r.now-min(silent(r.primary()), r.now))
		if r.now >= min(r.rest.until, b.heardAt+b.suspectAfter*3/4) {
			r.Wake()
		}
	}
	r.check()
}

func (r *Replica) primaryRested(silent func(ID) uint64) {
	r.prim.stalledSince = r.now
	for i := range r.peers {
		p := &r.peers[i]
		if p.agreedTo < r.rest.seq {
			continue
		}
		last := r.now - min(silent(p.ID), r.now)
		p.heardAt, p.answeredAt = max(p.heardAt, last), max(p.answeredAt, last)
		if r.now >= p.answeredAt+uint64(r.cfg.SilentTicks()) {
			p.agreedTo = 0
		}
	}
	if r.now >= r.rest.due && r.now < r.rest.until {
		r.rest.due = r.rest.until
		r.callAbsent()
	}
	if r.keepRestingOrWake(); !r.rest.on {
		r.sendHeartbeat()
	}
}

// callAbsent sends a heartbeat to the absent members. It offers the rest to those that have the whole
// log. So a member that was only silent for a while joins the rest without waking the group.
func (r *Replica) callAbsent() {
	r.prim.heartbeatSeq++
	for i := range r.peers {
		p, m := &r.peers[i], r.heartbeat()
		if p.agreedTo >= r.rest.seq {
			continue
		}
		if p.acked >= r.log.head {
			m.Checksum, _ = r.sum(r.log.head)
		}
		r.send(p.ID, m)
	}
}

// keepRestingOrWake ends the primary's rest if its time is over, or if too few voters are part of it.
// Otherwise it plans the next heartbeat to the absent members.
func (r *Replica) keepRestingOrWake() {
	if !r.rest.on {
		return
	}
	voters := 1
	for i := range r.peers {
		if p := &r.peers[i]; p.agreedTo < r.rest.seq {
			r.rest.due = min(r.rest.due, r.now+2*uint64(r.cfg.SuspectTicksMax))
		} else if p.Role == Voter {
			voters++
		}
	}
	if r.now >= r.rest.until || voters < quorum(len(r.voters)) {
		r.Wake()
	}
}

// Wake ends the replica's rest, if it rests.
func (r *Replica) Wake() {
	if !r.rest.on {
		return
	}
	r.rest.on, r.rest.ended = false, r.now
	if r.isPrimary() {
		r.prim.heartbeatAt, r.prim.offered = 0, 0 // the next tick sends a heartbeat
	} else {
		r.send(r.primary(), Message{Kind: CommitOK, View: r.view})
	}
}

// wakeFor ends the rest because of a message. Exception: an answer that agrees to a repeated
// offer does not end the primary's rest. The primary repeats its offer until all have agreed, so
// such an answer may arrive after the rest has begun. A backup that gets a new heartbeat ends its
// rest without telling the primary, because its answer to the heartbeat says whether it rests again.
func (r *Replica) wakeFor(m *Message) {
	if m.View == r.view && m.Seq > r.rest.seq {
		if r.isPrimary() && m.Kind == CommitOK && m.Checksum != 0 {
			return
		}
		if !r.isPrimary() && m.Kind == Commit {
			r.rest.on = false
		}
	}
	r.Wake()
}

// isIdle reports whether this replica has nothing to do and nothing to wait for, except
// heartbeats and their answers.
func (r *Replica) isIdle() bool {
	if r.phase != Normal || r.held || r.booting || r.issued != r.durable || r.full || r.journalDamaged ||
		r.fetch.snapshot != nil || r.commit != r.log.head || r.hasMissing() {
		return false
	}
	p := &r.prim
	return !r.isPrimary() || r.started() && !p.lostQuorum && p.transfer.to == 0 && p.proof.id == 0 && p.announcement == nil
}

// mayRest reports whether this replica itself is ready to rest. The other members must agree,
// too.
func (r *Replica) mayRest() bool {
	return r.cfg.RestTicks > 0 && r.isIdle() && r.applied == r.commit && !r.backup.suspecting && r.reads.len() == 0
}

// offerRest adds the offer of a rest to a heartbeat, if the group is idle.
func (r *Replica) offerRest(m *Message) {
	p := &r.prim
	if r.now < p.offerAt || !r.mayRest() {
		p.offered = 0
		return
	}
	for i := range r.peers {
		if x := &r.peers[i]; x.acked < r.log.head && !r.isGone(x) {
			p.offered = 0
			return
		}
	}
	sum, ok := r.sum(r.log.head)
	if !ok {
		p.offered = 0
		return
	}
	if p.offered == 0 {
		p.offered = m.Seq
	}
	m.Checksum = sum
}

// postponeRest is called when the primary has something to do: the next offer waits until the
// group has been idle for a while.
func (r *Replica) postponeRest() {
	r.prim.offered, r.prim.offerAt = 0, r.now+2*uint64(r.cfg.ViewChangeTicks)
}

// isGone reports whether a peer has been silent for so long that a rest need not wait for it.
func (r *Replica) isGone(p *peer) bool { return r.now >= p.heardAt+uint64(r.cfg.SuspectTicksMax) }

// acceptRest answers the offer in a heartbeat, and begins the rest if this backup is idle.
func (r *Replica) acceptRest(m, answer *Message) {
	sum, ok := r.ownSum(r.log.head)
	if m.Checksum == 0 || !r.mayRest() || m.Op != r.log.head || !ok || sum != m.Checksum {
		return
	}
	answer.Checksum = sum
	r.beginRest(m.Seq, 2*r.cfg.RestTicks)
}

func (r *Replica) beginRest(seq uint64, ticks int) {
	until := r.now + uint64(ticks)
	r.rest = rest{on: true, until: until, due: until, seq: seq}
}

// restIfAgreed begins the primary's rest once all members have agreed to it, except those that are gone.
func (r *Replica) restIfAgreed() {
	seq := r.prim.offered
	if seq == 0 || r.rest.on || !r.mayRest() {
		return
	}
	for i := range r.peers {
		if p := &r.peers[i]; p.agreedTo < seq && !r.isGone(p) {
			return
		}
	}
	r.prim.offerAt = 0
	r.beginRest(seq, r.cfg.RestTicks)
	r.keepRestingOrWake()
}
