package wire

import (
	"fmt"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/outcome"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// A replier sends the results of one batch, in as few messages as ChunkBytes allows.
type replier struct {
	stream  batches
	results []fsm.Result
	added   int        // so many results are sent, or are in "next"
	next    resultsOut // the message that is being filled
}

// deliver is a portion.Deliver.
func (r *replier) deliver(n int) error {
	if err := r.addUpTo(n); err != nil {
		return err
	}
	return r.flush()
}

// finish sends the remaining results, and what describes the state.
func (r *replier) finish(stateBytes int64, failing handlerFailures) error {
	if err := r.addUpTo(len(r.results)); err != nil {
		return err
	}
	r.next.last, r.next.state, r.next.failing = true, stateBytes, failing
	return r.flush()
}

func (r *replier) addUpTo(n int) error {
	for ; r.added < n; r.added++ {
		result := &r.results[r.added]
		for _, o := range result.Out {
			if err := r.addOutput(o); err != nil {
				return err
			}
		}
		limitResult(result)
		if err := r.makeRoom(sizeResult(result)); err != nil {
			return err
		}
		r.next.results = r.results[r.added-len(r.next.results) : r.added+1]
	}
	return nil
}

// addOutput adds an output of any length, so that the host alone decides what is too long.
func (r *replier) addOutput(o fsm.Output) error {
	if r.next.outputs == nil {
		r.next.outputs = make([]output, 0, len(r.results)-r.added)
	}
	o.Topic = o.Topic[:min(len(o.Topic), fsm.TopicBytesMax)]
	for part := (output{Output: o, result: uint64(r.added)}); ; {
		rest, more := part.cut(fsmpb.ChunkBytes)
		if err := r.makeRoom(part.size()); err != nil {
			return err
		}
		r.next.outputs = append(r.next.outputs, part)
		if !more {
			return nil
		}
		part = rest
	}
}

// makeRoom reserves room in the next message for an item of n bytes.
func (r *replier) makeRoom(n int) (err error) {
	if n = sizeItem(n); r.next.bytes > 0 && r.next.bytes+n > fsmpb.ChunkBytes {
		err = r.flush()
	}
	r.next.bytes += n
	return err
}

func (r *replier) flush() error {
	err := r.stream.SendMsg(&r.next)
	r.next = resultsOut{batch: r.next.batch, outputs: r.next.outputs[:0]}
	return err
}

// limitResult replaces a result that is too large by an application error. The command's changes and
// outputs remain. The error text is part of the result, which must be equal on all replicas, so this
// text must not change between releases.
func limitResult(r *fsm.Result) {
	if n := len(r.Value) + len(r.Err); n > fsmpb.ResultBytesMax {
		r.Value, r.Err = nil, fmt.Sprintf(outcome.TooLarge, n, fsmpb.ResultBytesMax)
	}
}
