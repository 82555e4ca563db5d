package vsr

// Witness is what a peer remembers of a replica: the highest view in which the replica promised
// something, and how far its log was durable in the highest view in which it acknowledged an op.
// After the replica has restarted, the peer sends it the Witness (D18).
type Witness struct {
	View    View
	AckView View
	Acked   Op
}

func (r *Replica) rememberPromise(p *peer, m *Message) {
	switch {
	case m.Kind == PrepareOK, m.Kind == DoViewChange, m.Kind == StartView, m.Kind == Notice && m.View.Epoch() == r.view.Epoch() && p.Role == Voter:
		// A PrepareOK, DoViewChange, StartView or Notice proves a promise, because it is sent
		// only after its view is durable. There is one exception: if a primary is no voter of
		// the next epoch, it may announce that epoch with a Notice before the view is
		// durable. This function ignores such a Notice, like all other kinds of messages.
		p.witness.View = max(p.witness.View, m.View)
	}
	if firm := Op(m.Seq); m.Kind == PrepareOK && (m.View > p.witness.AckView || m.View == p.witness.AckView && firm > p.witness.Acked) {
		p.witness.AckView, p.witness.Acked = m.View, firm
	}
}

// Witnessed returns what this replica remembers of a peer.
func (r *Replica) Witnessed(id ID) Witness {
	if p := r.peer(id); p != nil {
		return p.witness
	}
	return Witness{}
}

// Confirm compares what a peer remembers of this replica with the state on this disk. Call it
// whenever a peer connects. If the state is older than the peer remembers, the disk was rolled
// back or copied, and the replica halts for good, as after a wiped disk (D15). Missing entries
// prove nothing in these cases: the journal is damaged, the installation of a snapshot cut the
// log, the log is from before the group was recovered (precedesRecovery), or the replica is in
// memory mode, where recovery restores the log.
func (r *Replica) Confirm(w Witness) {
	r.Wake()
	if r.phase >= Retired {
		return
	}
	behind := w.View > r.view && !r.cfg.Memory
	if !r.cfg.Memory && !r.journalDamaged && !r.precedesRecovery(r.logView) && w.AckView == r.logView && w.Acked > r.log.head && (r.log.head > r.snapshotOp() || r.log.head == 0) {
		behind = true
	}
	if behind {
		r.halt()
	}
	r.check()
}
