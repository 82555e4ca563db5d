package vsr

import "slices"

// Reconfiguration (D10): one voter or learner changes at a time. An epoch ends with its
// Reconfigure op. The next epoch begins with an ordinary view change among its own
// voters.

// Notification is a new epoch's configuration. A primary that is no longer a voter
// repeats the notification until the new epoch has begun.
type Notification struct {
	view    View
	members Membership
}

// proof is a pending question to a learner: does the learner durably hold everything (R2)?
type proof struct {
	id     ID
	nonce  Nonce
	op     Op
	sum    Checksum
	since  uint64
	sentAt uint64
}

// Change proposes one change of the membership:
//
//   - role 0 removes a member,
//   - Learner adds a learner with this name or demotes a voter,
//   - Voter promotes a learner.
//
// basedOn is the Lineage of the configuration that the caller knows. If Change returns
// an error, nothing was proposed. Otherwise Status().Members shows when the change has
// taken effect. Before a promotion the learner must prove that it has the whole log;
// without a proof the change is dropped.
func (r *Replica) Change(id ID, role Role, name string, basedOn Checksum) error {
	m := &r.members
	if err := r.mayPropose(); err != nil {
		if err == ErrBusy && r.hasReconfigure() {
			err = ErrChanging
		}
		return err
	}
	r.Wake()
	if r.applied < r.prim.startHead {
		return ErrBusy // the log of earlier views is not applied yet, and may hold a membership change
	}
	switch {
	case basedOn != m.Lineage:
		return ErrBasedOn
	case r.changeOp > r.applied || r.changeOp > m.Op, r.prim.proof.id != 0:
		return ErrChanging
	case !m.allows(id, role, name):
		return ErrChange
	}
	next := m.With(id, role, name)
	if isRecoveryEpoch(next.Epoch) && next.Epoch > m.Epoch {
		return ErrChange
	}
	if m.Role(id) == Voter && !r.quorumIsComplete(&next) {
		return ErrBehind
	}
	if role == Voter {
		sum, _ := r.sum(r.log.head)
		r.prim.proof = proof{id: id, nonce: r.nonce(), op: r.log.head, sum: sum, since: r.now}
		r.askProof()
	} else {
		r.proposeChange(&next)
	}
	r.check()
	return nil
}

// allows reports whether a change is permitted: a new member starts as a learner, and
// at least one voter stays.
func (m *Membership) allows(id ID, role Role, name string) bool {
	switch is := m.Role(id); role {
	case 0:
		return is == Learner || is == Voter && m.Voters() > 1
	case Learner:
		return is == 0 && id != 0 && len(name) <= NameBytesMax && len(m.Members) < membersMax || is == Voter && m.Voters() > 1
	case Voter:
		return is == Learner && m.Voters() < VotersMax
	}
	return false
}

// quorumIsComplete reports whether a quorum of a configuration holds every committed op.
// A majority acknowledged each op, but some of those voters may have been removed since.
// The remaining voters may lack the op, although they acknowledged later ops. A silent voter
// does not count: it may have lost its log since, and the next epoch could not begin without it.
func (r *Replica) quorumIsComplete(next *Membership) bool {
	n := 0
	if next.Role(r.id) == Voter && r.advanceFirm() >= r.commit {
		n++
	}
	for i := range r.peers {
		if p := &r.peers[i]; next.Role(p.ID) == Voter && p.firm >= r.commit && r.now < p.answeredAt+r.contactTicks(p) {
			n++
		}
	}
	return n >= quorum(next.Voters())
}

func (r *Replica) proposeChange(next *Membership) {
	kind := KindLearners
	if next.Epoch > r.members.Epoch {
		kind = KindConfig
		next.First = r.firstCounter(next)
	}
	r.prepare(Batch{Kind: kind, Body: next.encode()})
}

// firstCounter chooses the new epoch's first view. That view's primary is this replica if
// this replica stays a voter, otherwise a voter of both epochs, preferably one that has
// answered this replica recently.
func (r *Replica) firstCounter(next *Membership) uint64 {
	best, counter := -1, uint64(0)
	for c := range uint64(next.Voters()) {
		id := next.Primary(MakeView(next.Epoch, c))
		worth := 0
		if p := r.peer(id); id == r.id {
			worth = 3
		} else if r.members.Role(id) == Voter {
			worth = 1
			if p != nil && r.now < p.answeredAt+uint64(r.cfg.ViewChangeTicks) {
				worth = 2
			}
		}
		if worth > best {
			best, counter = worth, c
		}
	}
	return counter
}

func (r *Replica) askProof() {
	p := &r.prim.proof
	p.sentAt = r.now
	r.send(p.id, Message{Kind: GetProof, View: r.view, Op: p.op, Checksum: p.sum, Nonce: p.nonce})
}

func (r *Replica) tickProof() {
	p := &r.prim.proof
	switch {
	case p.id == 0:
	case r.now >= p.since+uint64(4*r.cfg.ViewChangeTicks)+2*r.patience(0)+r.diskTicks():
		*p = proof{}
	case r.now >= p.sentAt+uint64(r.cfg.ResendTicks):
		r.askProof()
	}
}

// onGetProof answers only if everything up to the op is durable on this replica and the
// journal is intact.
func onGetProof(r *Replica, m *Message, _ *peer) {
	if !r.fromPrimary(m) {
		return
	}
	sum, ok := r.ownSum(m.Op)
	if r.role != Learner || r.journalDamaged || !ok || sum != m.Checksum || r.recordTicket > r.durable || !r.isDurableTo(m.Op) {
		r.drop(NoteNotReady)
		return
	}
	r.promise(m.From, Message{Kind: Proof, View: r.view, Op: m.Op, Nonce: m.Nonce})
}

func (r *Replica) isDurableTo(op Op) bool {
	if op > r.log.head {
		return false
	}
	for o := r.snapshotOp() + 1; o <= op; o++ {
		if s := r.log.find(o); s == nil || !s.linked || !s.usable() || s.ticket > r.durable {
			return false
		}
	}
	return true
}

func onProof(r *Replica, m *Message, _ *peer) {
	p := r.prim.proof
	if !r.started() || p.id == 0 || m.From != p.id || m.Nonce != p.nonce || m.Op != p.op {
		r.drop(NoteNonce)
		return
	}
	if r.mayPropose() != nil {
		return // the pipeline is full: the learner will be asked again
	}
	r.prim.proof = proof{}
	next := r.members.With(p.id, Voter, "")
	r.proposeChange(&next)
}

// adoptLearners acts on a committed change that affects no voter. A configuration
// without this replica is ignored, because this replica may have joined after that
// change. If this replica was removed, the other replicas will tell it.
func (r *Replica) adoptLearners(s *slot) {
	if s.Op <= r.members.Op {
		return
	}
	m, err := DecodeMembership(&s.Entry)
	r.assert(err == nil, "a committed membership change cannot be decoded")
	if m.Epoch == r.members.Epoch && m.Role(r.id) != 0 {
		m.First = r.members.First
		r.adoptMembers(m)
	}
}

// adoptMembers makes a configuration the current one.
func (r *Replica) adoptMembers(m Membership) {
	old := r.peers
	r.setMembers(m)
	r.role = m.Role(r.id)
	r.peers = make([]peer, 0, len(m.Members))
	for _, x := range m.Members {
		if x.ID == r.id {
			continue
		}
		p := peer{Member: x, answeredAt: r.now, heardAt: r.now}
		if i := slices.IndexFunc(old, func(o peer) bool { return o.ID == x.ID }); i >= 0 {
			p = old[i]
			p.Member = x
		}
		r.peers = append(r.peers, p)
	}
}

func (r *Replica) setMembers(m Membership) {
	r.members, r.voters = m, nil
	for _, x := range m.Members {
		if x.Role == Voter {
			r.voters = append(r.voters, x.ID)
		}
	}
}

// enterEpoch acts on a committed Reconfigure. A voter of the next epoch enters it by an
// ordinary view change. A primary that is not a voter of the next epoch announces the
// epoch to the members of that epoch. All other replicas continue until the new epoch's
// StartView arrives.
func (r *Replica) enterEpoch() {
	s := r.log.find(r.changeOp)
	if s == nil || !s.linked || !s.usable() || s.Body == nil {
		return
	}
	next, err := DecodeMembership(&s.Entry)
	r.assert(err == nil, "a committed Reconfigure cannot be decoded")
	if next.Epoch != r.members.Epoch+1 {
		return
	}
	v := MakeView(next.Epoch, next.First)
	if next.Role(r.id) == Voter {
		primary := r.isPrimary()
		r.adoptMembers(next)
		if r.cfg.Defect == DefectEpochWithoutQuorum && primary && next.Primary(v) == r.id {
			r.startEpochAlone(v)
			return
		}
		r.enterView(v)
		return
	}
	if r.isPrimary() && r.prim.announcement == nil {
		r.failReads()
		r.prim.announcement = &Notification{v, next}
		r.sendAnnouncement()
	}
}

func (r *Replica) tickAnnouncement() {
	if r.prim.announcement != nil && r.now >= r.lastSentAt+uint64(r.cfg.ResendTicks) {
		r.sendAnnouncement()
	}
}

func (r *Replica) sendAnnouncement() {
	r.lastSentAt = r.now
	a := r.prim.announcement
	for _, x := range a.members.Members {
		if x.ID != r.id { // the list still has this replica if it was demoted
			r.send(x.ID, Message{Kind: Notice, View: a.view, Members: &a.members})
		}
	}
}

// retire ends this replica's part in the group. The replica takes part again only if a
// primary treats it as a member and sends it a message.
func (r *Replica) retire(m Membership) {
	r.failReads()
	r.phase = Retired
	r.setMembers(m)
	r.role = 0
	r.peers = nil
	r.fetch = fetch{}
}

// onPrimaryWhileRetired asks for a StartView, because the sender treats this replica as
// a member.
func onPrimaryWhileRetired(r *Replica, m *Message, _ *peer) {
	r.drop(NoteLaterView)
	r.askView(m.From, m.View)
}

// onRequestWhileRetired tells the sender the configuration that removed this replica.
func onRequestWhileRetired(r *Replica, m *Message, _ *peer) {
	r.drop(NoteEarlierEpoch)
	if r.role == 0 && m.View.Epoch() < r.members.Epoch {
		r.sendEpochAhead(m.From)
	}
}

// sendEpochAhead sends the current configuration to a replica whose epoch has ended.
func (r *Replica) sendEpochAhead(to ID) {
	members := r.members
	v := r.view
	if v.Epoch() != members.Epoch {
		v = MakeView(members.Epoch, members.First)
	}
	r.send(to, Message{Kind: EpochAhead, View: v, Members: &members})
}

// onEpochAhead handles the news that this replica's epoch has ended. A voter enters the
// new epoch, as after a Notice. Any other replica asks the new epoch's voters for a
// StartView.
func onEpochAhead(r *Replica, m *Message, _ *peer) {
	switch {
	case m.Members.Epoch != m.View.Epoch():
		r.drop(NoteConflict)
	case !m.Members.newer(&r.members):
		r.drop(NoteEarlierEpoch)
	case m.Members.Role(r.id) == 0:
		r.retire(*m.Members)
	case r.phase == Recovering:
		r.recoverWithMembers(*m.Members)
	case m.Members.Role(r.id) == Voter && r.phase != RecoveringHead && m.Members.Epoch > r.members.Epoch && !isRecoveryEpoch(m.Members.Epoch):
		r.adoptMembers(*m.Members)
		r.commit = max(r.commit, m.Members.Op)
		r.enterView(m.View)
	case r.backup.nonce != (Nonce{}) && r.now < r.backup.askedViewAt+uint64(r.cfg.ResendTicks):
		r.drop(NoteUnwanted) // this replica has just asked for a StartView; asking again after every answer would never end
	default:
		if r.backup.nonce == (Nonce{}) {
			r.backup.nonce = r.nonce()
		}
		r.backup.askedViewAt = r.now
		for _, x := range m.Members.Members {
			if x.Role == Voter && x.ID != r.id {
				r.send(x.ID, Message{Kind: GetView, View: r.view, Nonce: r.backup.nonce, Target: m.View})
			}
		}
	}
}
