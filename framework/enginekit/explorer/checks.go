package explorer

import (
	"bytes"
	"fmt"
	"maps"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

type violation struct{ check, text string }

// checks is what an observer of all replicas knows.
type checks struct {
	violation *violation // the first

	log     []commit // by index, from 1
	indexOf map[string]uint64
	// voided has the index of each command that the kit has made a no-op.
	voided map[string]uint64

	leaders    map[engine.Term]protocol.ID
	hasLed     map[protocol.ID]bool
	newestTerm engine.Term // that has had a leader

	// seen is the highest index that a client has had acknowledged, or has read.
	seen engine.Position

	commands           uint64
	waiting            map[uint64]protocol.ID // the replica of each command without an outcome
	acked, readsServed int
}

// commit is the first commit at an index.
type commit struct {
	value   protocol.Value
	term    uint64
	by      protocol.ID
	isAcked bool
}

type pendingRead struct {
	round uint64
	floor engine.Position
}

func newChecks() checks {
	return checks{
		indexOf: map[string]uint64{}, voided: map[string]uint64{},
		leaders: map[engine.Term]protocol.ID{}, hasLed: map[protocol.ID]bool{}, waiting: map[uint64]protocol.ID{},
	}
}

func (c *checks) violate(check, format string, args ...any) {
	if c.violation == nil {
		c.violation = &violation{check, fmt.Sprintf(format, args...)}
	}
}

func commandName(ref uint64) string { return fmt.Sprintf("c%d", ref) }

func (c *checks) newProposals(at protocol.ID, count int) (batch []engine.Proposal) {
	for range count {
		c.commands++
		c.waiting[c.commands] = at
		batch = append(batch, engine.Proposal{Kind: engine.KindCommand, Data: []byte(commandName(c.commands)), Ref: c.commands})
	}
	return batch
}

func (c *checks) forgetClientsOf(id protocol.ID) {
	maps.DeleteFunc(c.waiting, func(_ uint64, at protocol.ID) bool { return at == id })
}

func (w *world) checkStatus(r *replica) {
	was, now := r.shown, r.node.Status()
	r.shown = now
	w.story.status(r.id, was, now)
	if now.Term < was.Term {
		w.violate("terms", "%s was in term %d, and is now in term %d", name(r.id), was.Term, now.Term)
	}
	if now.Role != protocol.Leader || now == was {
		return
	}
	if other := w.leaders[now.Term]; other != protocol.None && other != r.id {
		w.violate("terms", "%s and %s both lead term %d", name(other), name(r.id), now.Term)
	}
	if now.Term > w.newestTerm {
		w.reached.note(secondElection, w.newestTerm > 0)
		w.reached.note(leadsAgain, w.hasLed[r.id] && w.leaders[w.newestTerm] != r.id)
		w.newestTerm = now.Term
	}
	w.leaders[now.Term], w.hasLed[r.id] = r.id, true
}

func (w *world) checkCommitted(r *replica, all []node.Committed) {
	w.story.commit(r.id, all)
	for _, c := range all {
		r.history.Add(c)
		switch {
		case c.IsSnapshot:
		case c.Index > uint64(len(w.log)):
			w.log = append(w.log, commit{value: c.Value, term: c.Term, by: r.id})
			if other := w.indexOf[string(c.Value)]; other != 0 && len(c.Value) > 0 {
				w.violate("agreement", "%s is committed at index %d, and again at %d", valueName(c.Value), other, c.Index)
			}
			w.indexOf[string(c.Value)] = c.Index
			if c.Kind == 0 && len(c.Value) > 0 {
				w.voided[valueName(c.Value)] = c.Index
			}
		case !bytes.Equal(w.log[c.Index-1].value, c.Value):
			first := w.log[c.Index-1]
			text := fmt.Sprintf("%s commits %s at index %d, where %s has committed %s", name(r.id), valueName(c.Value), c.Index, name(first.by), valueName(first.value))
			if first.isAcked {
				text += ", so an acknowledged command is lost"
			}
			w.violate("agreement", "%s", text)
		}
	}
}

func (w *world) checkOutcomes(r *replica, outcomes []engine.Outcome) {
	for _, o := range outcomes {
		delete(w.waiting, o.Ref)
		if o.Err != nil || w.violation != nil {
			continue
		}
		c := &w.log[o.Position-1]
		if valueName(c.value) != commandName(o.Ref) {
			w.violate("durability", "%s acknowledges %s at index %d, which has %s", name(r.id), commandName(o.Ref), o.Position, valueName(c.value))
		}
		c.isAcked, w.seen = true, max(w.seen, o.Position)
		w.acked++
	}
}

func (w *world) checkReads(r *replica, results []node.Read) {
	for _, result := range results {
		for ; len(r.reads) > 0 && r.reads[0].round <= result.Round; r.reads = r.reads[1:] {
			if result.Err != nil {
				continue
			}
			w.story.note(r.id, fmt.Sprintf("answers a read at index %d", result.Position))
			if floor := r.reads[0].floor; result.Position < floor {
				w.violate("reads", "%s answers a read at index %d, but a client had seen index %d before that read began", name(r.id), result.Position, floor)
			}
			r.readAt = max(r.readAt, result.Position)
			w.readsServed++
		}
	}
	// A confirmed read waits until the state machine has its index, which may not be durable yet.
	w.seen = max(w.seen, min(r.readAt, engine.Position(r.history.Last())))
}
