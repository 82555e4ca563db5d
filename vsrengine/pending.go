package vsrengine

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// pending holds the batches that this primary proposed and that have no outcome yet, in
// the order of their ops. Only the loop uses it.
//
//   - If an op is applied with the proposed entry, the batch's commands are committed.
//   - If the op is applied with another entry, the batch's commands did not happen and
//     never will.
//   - If the view ends first, the commands may have happened.
//
// Invariants: ops are consecutive; all batches are of the same view.
type pending struct {
	view    vsr.View
	batches []proposed
	bytes   int // of all batches
	spare   []proposed
}

type proposed struct {
	op    vsr.Op
	at    time.Time
	refs  []uint64
	bytes int // size of the proposals' data
}

// add appends a batch that was proposed at the given time.
func (p *pending) add(op vsr.Op, at time.Time, items []engine.Proposal) {
	b := proposed{op: op, at: at}
	if n := len(p.spare); n > 0 {
		b.refs = p.spare[n-1].refs[:0]
		p.spare = p.spare[:n-1]
	}
	for i := range items {
		b.refs = append(b.refs, items[i].Ref)
		b.bytes += len(items[i].Data)
	}
	p.batches, p.bytes = append(p.batches, b), p.bytes+b.bytes
}

func (p *pending) len() int { return len(p.batches) }

// settle removes and returns the batch of an applied op. It returns false if the batch
// was not proposed by this replica.
func (p *pending) settle(op vsr.Op) (proposed, bool) {
	if len(p.batches) == 0 || p.batches[0].op != op {
		return proposed{}, false
	}
	b := p.batches[0]
	p.pop()
	return b, true
}

func (p *pending) pop() {
	p.bytes -= p.batches[0].bytes
	n := copy(p.batches, p.batches[1:])
	p.batches[n] = proposed{}
	p.batches = p.batches[:n]
}

// recycle keeps a settled batch's memory for later batches.
func (p *pending) recycle(b proposed) {
	if len(p.spare) < 16 {
		p.spare = append(p.spare, b)
	}
}

// appendOutcomes appends the outcomes of the batch's proposals, in order.
func (b *proposed) appendOutcomes(first engine.Position, err error, into []engine.Outcome) []engine.Outcome {
	for i, ref := range b.refs {
		into = append(into, engine.Outcome{})
		o := &into[len(into)-1] // set in place, as in unbatch
		o.Ref, o.Err = ref, err
		if err == nil {
			o.Position = first + engine.Position(i)
		}
	}
	return into
}
