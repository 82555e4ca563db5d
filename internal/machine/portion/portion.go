// Package portion executes a batch so that few of its results are in memory at once. A command of
// a few bytes can have a result of a megabyte, and a batch has thousands of commands. Earlier results
// tell nothing about the next ones, so the machine gets only a few commands in each call.
//
// A node uses the package for machines in its own process, and the SDK in a plugin's process. There a
// further call costs next to nothing.
package portion

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/fsm"
)

const (
	// CallBytes is how large the results of one call of Apply can get.
	CallBytes = 32 << 20
	// HeldBytes is the size at which the results of earlier calls are delivered before the batch ends.
	HeldBytes = 8 << 20
	// resultBytesMin is the least that a result is expected to reach. A machine makes its result
	// before a lower limit drops it.
	resultBytesMin = 1 << 20
)

// Deliver takes the results of a batch from the first that was not delivered yet up to, but
// without, the n-th. It must copy what it keeps of them.
type Deliver func(n int) error

// Early takes the next outputs of the n-th result before that is complete, because any number of timers
// can fire in one command or tick. All results before it are delivered, and it will itself have the remaining
// outputs, at least one. The machine can still die in that step. Early must not keep the slice.
type Early func(n int, out []fsm.Output)

// Streamer is a machine that bounds the results of a whole batch itself.
type Streamer interface {
	// ApplyInPortions is the function Apply for this machine. It also bounds the outputs of each result.
	ApplyInPortions(ctx context.Context, b fsm.Batch, results []fsm.Result, deliver Deliver, early Early) error
}

// Weight returns how large the result of a command can get, in a group with the given
// limits.result_bytes. The parameter "brief" may be nil.
func Weight(brief fsm.Brief, command []byte, resultBytes int) int {
	if brief != nil && !brief.MayAnswerMuch(command) {
		return 0
	}
	return max(resultBytes, resultBytesMin)
}

// Apply is m.Apply in several calls of [Call]. Whenever the results have reached HeldBytes and commands are
// left, it delivers the results and clears them. The remaining ones are in "results" when it returns.
//
// The machine must not be durable, because Batch.Host describes only the end of the batch.
func Apply(ctx context.Context, m fsm.Machine, b fsm.Batch, results []fsm.Result, resultBytes int, deliver Deliver) error {
	brief, _ := m.(fsm.Brief)
	held := Held{Results: results, Deliver: deliver}
	for from := 0; ; {
		to := from + firstCall(brief, b.Entries[from:], resultBytes)
		if to == len(b.Entries) {
			b.Entries = b.Entries[from:]
			return Call(ctx, m, b, results[from:])
		}
		part := fsm.Batch{Entries: b.Entries[from:to:to], Time: b.Entries[to-1].Time, Late: b.Late, Seed: b.Seed}
		if err := Call(ctx, m, part, results[from:to:to]); err != nil {
			return err
		}
		if err := held.Add(to); err != nil {
			return err
		}
		detach(results[from:to])
		from = to
	}
}

// firstCall returns how many of the entries the next call gets.
func firstCall(brief fsm.Brief, entries []fsm.Entry, resultBytes int) int {
	if fit := max(1, CallBytes/Weight(nil, nil, resultBytes)); brief == nil || len(entries) <= fit {
		return min(fit, len(entries))
	}
	bytes := 0
	for i := range entries {
		if bytes += Weight(brief, entries[i].Data, resultBytes); bytes > CallBytes && i > 0 {
			return i
		}
	}
	return len(entries)
}

// detach copies the values and outputs. The machine may reuse their memory in later calls, and a short value may be
// part of a large array.
func detach(results []fsm.Result) {
	bytes := 0
	for i := range results {
		bytes += len(results[i].Value)
	}
	own := make([]byte, 0, bytes)
	for i := range results {
		start := len(own)
		own = append(own, results[i].Value...)
		results[i].Value = own[start:len(own):len(own)]
		if len(results[i].Out) > 0 {
			results[i].Out = detachOutputs(results[i].Out)
		}
	}
}

// detachOutputs returns a copy, because the slice itself is the machine's too.
func detachOutputs(out []fsm.Output) []fsm.Output {
	out = slices.Clone(out)
	for i := range out {
		out[i].Data = slices.Clone(out[i].Data)
	}
	return out
}

// size returns how much memory a result holds.
func size(r *fsm.Result) int {
	n := len(r.Value) + len(r.Err)
	for i := range r.Out {
		n += OutputSize(&r.Out[i])
	}
	return n
}

// OutputSize returns how much memory an output holds.
func OutputSize(o *fsm.Output) int {
	const structBytes = 64
	return structBytes + len(o.Topic) + len(o.Data) + len(o.Err)
}

// Held counts the results of a batch that are written, but not delivered.
type Held struct {
	Results []fsm.Result
	Deliver Deliver

	delivered, written, bytes int
}

// Add notes that the first n results are written. At HeldBytes it delivers and clears them.
func (h *Held) Add(n int) error {
	for ; h.written < n; h.written++ {
		h.bytes += size(&h.Results[h.written])
	}
	if h.bytes < HeldBytes {
		return nil
	}
	return h.Flush(n)
}

// Flush delivers and clears the first n results, whatever their size is.
func (h *Held) Flush(n int) error {
	if n == h.delivered {
		return nil
	}
	err := h.Deliver(n)
	clear(h.Results[h.delivered:n])
	h.delivered, h.written, h.bytes = n, n, 0
	return err
}
