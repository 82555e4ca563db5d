package vsr

// Hand-over (D17): a primary names the next view and leaves its own view in the same
// step. So it cannot act in the old view afterwards.

// transfer is a requested hand-over.
type transfer struct {
	to    ID
	since uint64
}

// Transfer hands the primary's role to a voter once that voter has the whole log. The
// primary refuses proposals meanwhile. If the voter does not catch up in time, the
// primary continues.
func (r *Replica) Transfer(to ID) error {
	if !r.serving() {
		return ErrNotPrimary
	}
	if p := r.peer(to); p == nil || p.Role != Voter {
		return ErrTarget
	}
	if r.hasReconfigure() || r.prim.transfer.to != 0 {
		return ErrBusy
	}
	r.Wake()
	r.prim.transfer = transfer{to, r.now}
	r.transferIfCaughtUp()
	r.check()
	return nil
}

// transferIfCaughtUp hands over once the whole log is committed and durable on the
// target.
func (r *Replica) transferIfCaughtUp() {
	t := &r.prim.transfer
	if t.to == 0 || r.phase != Normal {
		return
	}
	p := r.peer(t.to)
	near := p != nil && r.now < p.answeredAt+uint64(r.cfg.SuspectTicksMin)
	if near && p.firm == r.log.head && r.commit == r.log.head {
		r.handOver(r.nextViewOf(t.to))
	}
}

func (r *Replica) tickTransfer() {
	t := &r.prim.transfer
	if t.to == 0 {
		return
	}
	r.transferIfCaughtUp()
	if p := r.peer(t.to); p == nil || r.now >= t.since+uint64(r.cfg.ViewChangeTicks)+2*p.roundTrip.ticks+r.diskTicks() {
		*t = transfer{}
	}
}

// nextViewOf returns the next view whose primary is the given voter.
func (r *Replica) nextViewOf(id ID) View {
	v := r.view + 1
	for range r.voters {
		if r.members.Primary(v) == id {
			break
		}
		v++
	}
	return v
}

// nextLiveView returns the next view whose primary has sent this replica a message lately. If
// there is none, it returns the next view.
func (r *Replica) nextLiveView() View {
	for v := r.view + 1; v <= r.view+View(len(r.voters)); v++ {
		id := r.members.Primary(v)
		if p := r.peer(id); p != nil && r.now < p.heardAt+uint64(r.cfg.SuspectTicksMax) {
			return v
		}
	}
	return r.view + 1
}

// handOver leaves this view for a higher one and repeats the HandOver message while
// that view change lasts. The message depends on no write, so a primary with a hung
// disk can send it.
func (r *Replica) handOver(u View) {
	m := Message{Kind: HandOver, View: r.view, Target: u}
	r.enterView(u)
	r.vc.handOver = m
	r.sendHandOver()
}

func (r *Replica) sendHandOver() {
	r.backup.askedAt = r.now
	r.sendToVoters(r.vc.handOver)
}

// sendToVoters sends the same message to every voter.
func (r *Replica) sendToVoters(m Message) {
	for i := range r.peers {
		if r.peers[i].Role == Voter {
			r.send(r.peers[i].ID, m)
		}
	}
}

func onHandOver(r *Replica, m *Message, p *peer) {
	switch {
	case m.View != r.view:
		r.drop(NoteEarlierView)
	case m.From != r.primary() || p == nil:
		r.drop(NoteNotPrimary)
	case m.Target <= m.View || m.Target.Epoch() != m.View.Epoch():
		r.drop(NotePurpose)
	case r.role != Voter:
		r.drop(NoteNotMember)
	default:
		r.enterView(m.Target)
	}
}

// handOverIfStuck hands over if the disk is full or hangs (D13, A56), or if an entry is missing
// in the log and no reachable replica can supply it.
func (r *Replica) handOverIfStuck() bool {
	if r.handOverIfFull() {
		return true
	}
	hung := r.issued > r.durable && r.now >= r.backlogSince+uint64(r.cfg.SyncTicksMax)
	stalled := r.started() && r.now >= r.prim.stalledSince+uint64(r.cfg.StallTicksMax)+r.diskTicks()
	if len(r.voters) < 3 {
		// The group cannot do without this replica. It still helps if the other voter is ahead:
		// as a backup, this replica may install that voter's snapshot.
		hung, stalled = false, stalled && r.firstMissing() <= r.log.head && r.mostAppliedVoter() != 0
	}
	if !hung && !stalled {
		return false
	}
	v := r.nextLiveView()
	if best := r.mostAppliedVoter(); stalled && best != 0 {
		v = r.nextViewOf(best)
	}
	r.handOver(v)
	return true
}

// mostAppliedVoter returns the voter that has applied most, or 0 if none is ahead of
// this replica.
func (r *Replica) mostAppliedVoter() ID {
	best, id := r.applied, ID(0)
	for i := range r.peers {
		p := &r.peers[i]
		if p.Role == Voter && p.applied > best && r.now < p.answeredAt+uint64(r.cfg.ViewChangeTicks) {
			best, id = p.applied, p.ID
		}
	}
	return id
}
