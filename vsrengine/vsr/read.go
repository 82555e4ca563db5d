package vsr

import (
	"cmp"
	"slices"
)

// Linearizable reads without a log entry (D12). A round of heartbeats serves all reads that
// arrived before it began. Rounds overlap: the owner decides how often it calls ReadIndex. The
// primary first asks only as many voters as it needs, and all members if these voters have not
// answered by the next tick. For reads at backups, see backupread.go.

type reads struct {
	waiting   []read    // they wait until a round can begin
	inRound   []read    // their rounds are under way; oldest first
	questions questions // of a backup
}

// read is a read of the primary's owner, or the question of a backup.
type read struct {
	token uint64
	asker ID // the backup; 0 for the owner
	nonce Nonce
	seq   uint64 // heartbeat of its round
	op    Op     // read index of its round
}

func (q *reads) len() int { return len(q.waiting) + len(q.inRound) + len(q.questions.Open()) }

// ReadIndex asks for the op that a linearizable read must wait for. The result comes in
// Output.Reads with this token. If ReadIndex returns an error, no result follows.
func (r *Replica) ReadIndex(token uint64) error {
	if !r.serving() {
		return ErrNotPrimary
	}
	if r.reads.len() >= r.cfg.ReadsMax {
		return ErrBusy
	}
	r.Wake()
	r.reads.waiting = append(r.reads.waiting, read{token: token})
	r.startRound()
	r.check()
	return nil
}

// hasCommittedStart reports whether this primary has committed the log that it took over. Until
// then it answers no read, because its predecessor may already have served reads from that log (A43).
func (r *Replica) hasCommittedStart() bool {
	return r.commit >= r.prim.startHead || r.cfg.Defect == DefectFreshRead
}

// startRound sends a heartbeat for the waiting reads.
func (r *Replica) startRound() {
	q := &r.reads
	if len(q.waiting) == 0 || !r.serving() || !r.hasCommittedStart() {
		return
	}
	r.postponeRest()
	r.askFewVoters()
	for _, x := range q.waiting {
		x.seq, x.op = r.prim.heartbeatSeq, r.commit
		q.inRound = append(q.inRound, x)
	}
	q.waiting = q.waiting[:0]
	r.finishRounds()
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

// widenRound asks all members if the last heartbeat went only to a few voters, and these have not
// answered. The answers count for all earlier rounds too.
func (r *Replica) widenRound() {
	if q := r.reads.inRound; len(q) > 0 && q[len(q)-1].seq == r.prim.heartbeatSeq {
		r.sendHeartbeat()
	}
}

// finishRounds answers the reads of all rounds that are confirmed.
func (r *Replica) finishRounds() {
	q, n := &r.reads, 0
	for ; n < len(q.inRound) && r.isConfirmed(q.inRound[n].seq); n++ {
		if x := &q.inRound[n]; x.asker != 0 {
			r.sendReadOp(x.asker, x.nonce, x.op)
		} else {
			r.out.Reads = append(r.out.Reads, Read{Token: x.token, Op: x.op})
		}
	}
	q.inRound = slices.Delete(q.inRound, 0, n)
}

// isConfirmed reports whether enough voters have answered this heartbeat or a later one. A later
// view needs at least one of these voters, and all of them were still in this view. So no later
// view had begun when the heartbeat was sent.
func (r *Replica) isConfirmed(seq uint64) bool {
	if r.cfg.Defect == DefectOldAnswer {
		seq--
	}
	n := 1
	for i := range r.peers {
		if p := &r.peers[i]; p.Role == Voter && p.heartbeatSeq >= seq {
			n++
		}
	}
	return n >= meetQuorum(len(r.voters))
}

// failReads fails all reads with ErrNotPrimary, so that the callers retry them on another
// replica. A backup that has asked gets no answer: it gives up by itself.
func (r *Replica) failReads() {
	q := &r.reads
	for _, list := range [...][]read{q.inRound, q.waiting} {
		for _, x := range list {
			if x.asker == 0 {
				r.out.Reads = append(r.out.Reads, Read{Token: x.token, Err: ErrNotPrimary})
			}
		}
	}
	q.inRound, q.waiting = q.inRound[:0], q.waiting[:0]
	q.questions.end(r, len(q.questions.Open()), 0, ErrNotPrimary)
}
