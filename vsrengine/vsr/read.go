package vsr

import "cmp"

// Linearizable reads without a log entry (D12). One round of heartbeats serves all
// reads that arrived before the round began. The primary first asks only as many voters as
// it needs, and all members if these voters have not answered by the next tick.

type reads struct {
	waiting []uint64 // tokens for the next round
	inRound []uint64 // tokens of the round under way
	seq     uint64   // heartbeat of the current round; 0 if there is none
	op      Op       // read index of the current round
	at      uint64   // tick at which the current round began
	all     bool     // in the current round, all members were asked
}

// ReadIndex asks for the op that a linearizable read must wait for. The result comes in
// Output.Reads with this token. If ReadIndex returns an error, no result follows.
func (r *Replica) ReadIndex(token uint64) error {
	if !r.serving() {
		return ErrNotPrimary
	}
	if len(r.reads.waiting)+len(r.reads.inRound) >= r.cfg.ReadsMax {
		return ErrBusy
	}
	r.Wake()
	r.reads.waiting = append(r.reads.waiting, token)
	r.startRound()
	r.check()
	return nil
}

// startRound sends a heartbeat for the waiting reads, unless a round is in progress. A
// new primary first commits the log that it took over, because its predecessor may
// already have served reads from it (A43).
func (r *Replica) startRound() {
	q := &r.reads
	if q.seq != 0 || len(q.waiting) == 0 || !r.serving() {
		return
	}
	if r.commit < r.prim.startHead && r.cfg.Defect != DefectFreshRead {
		return
	}
	q.waiting, q.inRound = q.inRound[:0], q.waiting
	q.op = r.commit
	r.postponeRest()
	r.askFewVoters()
	q.seq, q.at, q.all = r.prim.heartbeatSeq, r.now, false
	r.finishRound()
}

// askFewVoters sends a heartbeat to as many voters as a round needs: to those that have
// answered the latest heartbeats, and among these to the fastest.
func (r *Replica) askFewVoters() {
	r.prim.heartbeatSeq++
	for i := range r.peers {
		better := 0
		for j := range r.peers {
			if p, q := &r.peers[i], &r.peers[j]; q.Role == Voter && cmp.Or(cmp.Compare(p.heartbeatSeq, q.heartbeatSeq), cmp.Compare(q.answer, p.answer), cmp.Compare(j, i)) < 0 {
				better++
			}
		}
		if r.peers[i].Role == Voter && better < meetQuorum(len(r.voters))-1 {
			r.send(r.peers[i].ID, r.heartbeat())
		}
	}
}

// widenRound asks all members if the voters that were asked first do not answer.
func (r *Replica) widenRound() {
	if q := &r.reads; q.seq != 0 && !q.all && r.now > q.at {
		r.sendHeartbeat()
	}
}

// finishRound answers the round's reads once enough voters have confirmed this view. A
// later view needs at least one of these voters, and all of them were still in this
// view. So no later view had begun when the reads arrived.
func (r *Replica) finishRound() {
	q := &r.reads
	if q.seq == 0 {
		return
	}
	n, seq := 1, q.seq
	if r.cfg.Defect == DefectOldAnswer {
		seq--
	}
	for i := range r.peers {
		if p := &r.peers[i]; p.Role == Voter && p.heartbeatSeq >= seq {
			n++
		}
	}
	if n < meetQuorum(len(r.voters)) {
		return
	}
	for _, token := range q.inRound {
		r.out.Reads = append(r.out.Reads, Read{Token: token, Op: q.op})
	}
	q.inRound, q.seq = q.inRound[:0], 0
	r.startRound()
}

// failReads fails all reads with ErrNotPrimary, so that the callers retry them on
// another replica.
func (r *Replica) failReads() {
	q := &r.reads
	for _, token := range q.inRound {
		r.out.Reads = append(r.out.Reads, Read{Token: token, Err: ErrNotPrimary})
	}
	for _, token := range q.waiting {
		r.out.Reads = append(r.out.Reads, Read{Token: token, Err: ErrNotPrimary})
	}
	q.inRound, q.waiting, q.seq = q.inRound[:0], q.waiting[:0], 0
}
