package vsrengine

import (
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

var _ engine.FollowerReader = (*replica)(nil)

// reads holds the read rounds that have started. A round is one request to the protocol
// core, for all reads that are waiting when the round starts (D12, D27).
//
// Only the loop uses the fields, except "anywhere".
type reads struct {
	anywhere   *enginekit.Reads // the callers of ReadIndexAtFollower; open until the replica stops
	concurrent bool             // the last round had several callers
	token      uint64
	asked      map[uint64]round // at most enginekit.ReadRoundsMax
	decided    []round          // they wait until their op is announced to the host
}

type round struct {
	*enginekit.ReadRound
	// When the round began, everything up to this op and position had been announced to the host.
	beganOp vsr.Op
	beganAt engine.Position
	op      vsr.Op // the core's answer
}

func newReads(wake func()) reads {
	q := reads{anywhere: enginekit.NewReads(wake), asked: map[uint64]round{}}
	q.anywhere.Open()
	return q
}

// ReadIndexAtFollower implements engine.FollowerReader.
func (e *replica) ReadIndexAtFollower(done func(engine.Position, error)) {
	e.reads.anywhere.ReadIndexAsync(done)
}

// refuseReads fails all waiting reads, and all later calls of ReadIndex until reads are accepted
// again.
func (e *replica) refuseReads(why *engine.Error) {
	q := &e.reads
	e.Reads.Refuse(why)
	if e.HasStopped() {
		q.anywhere.Refuse(e.WhyStopped())
	}
	for token, r := range q.asked {
		r.Finish(0, why)
		delete(q.asked, token)
	}
	for _, r := range q.decided {
		r.Finish(0, why)
	}
	q.decided = nil
}

// askReads starts a round for the waiting reads, if one is due.
func (e *replica) askReads() {
	q := &e.reads
	if len(q.asked) == 0 && q.concurrent {
		q.concurrent = false
		e.yield() // readers that were answered together usually read again together, so let them join this round
	}
	for _, callers := range [...]*enginekit.Reads{e.Reads, q.anywhere} {
		if r := callers.TakeIfDue(len(q.asked)); r != nil {
			e.startRound(r, callers == q.anywhere && !e.leading)
		}
	}
}

func (e *replica) startRound(r *enginekit.ReadRound, atBackup bool) {
	q := &e.reads
	q.concurrent = r.Callers() > 1
	q.token++
	err := vsr.ErrNotPrimary
	switch {
	case !atBackup:
		err = e.core.ReadIndex(q.token)
	case e.peersKnow(level.BackupReads):
		err = e.core.ReadIndexAtBackup(q.token, e.peersKnow(level.QuorumReads))
	}
	switch {
	case err == nil:
		q.asked[q.token] = round{ReadRound: r, beganOp: e.applied.last(), beganAt: engine.Position(e.applied.position())}
	case errors.Is(err, vsr.ErrBusy) && !atBackup:
		r.Finish(0, engine.ErrBusy)
	default:
		r.Finish(0, e.notLeader(""))
	}
}

// peersKnow reports whether all other nodes can decode the messages of a feature level.
func (e *replica) peersKnow(l int) bool {
	return level.PeersKnow(l, e.conf.ClusterLevel, e.conf.Level)
}

// decide handles the core's answers. Each answer names the op that the reads of a round must see. If
// this op was announced to the host before the round began, the reads get the position that the host
// had reached at that moment. A later position would make them wait for writes that they need not see.
// Otherwise the reads get their position when the op is announced.
func (e *replica) decide(answers []vsr.Read) {
	q := &e.reads
	for _, a := range answers {
		r, ok := q.asked[a.Token]
		if !ok {
			continue
		}
		delete(q.asked, a.Token)
		switch {
		case a.Err != nil:
			r.Finish(0, e.notLeader(""))
		case a.Op <= r.beganOp:
			r.Finish(r.beganAt, nil)
		default:
			r.op = a.Op
			q.decided = append(q.decided, r)
		}
	}
	e.answerReads()
}

// answerReads completes the reads whose op has been announced.
func (e *replica) answerReads() {
	q := &e.reads
	if len(q.decided) == 0 {
		return
	}
	last, at := e.applied.last(), engine.Position(e.applied.position())
	kept := q.decided[:0]
	for _, r := range q.decided {
		if r.op > last {
			kept = append(kept, r)
			continue
		}
		r.Finish(at, nil)
	}
	clear(q.decided[len(kept):])
	q.decided = kept
}
