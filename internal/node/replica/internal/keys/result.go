package keys

import "github.com/diarchy/diarchy/internal/node/replica/internal/codec"

// An Outcome is what has become of a command.
type Outcome uint8

// The outcomes. Snapshots have their values.
const (
	Succeeded Outcome = iota
	Rejected          // by the state machine
	Skipped           // it has crashed the state machine
	Deferred          // its result comes later
	Unknown           // it was executed, and nothing can tell more
	Unused            // it was over the quota, which leaves its key free. A Table never holds this
)

// A Result is an outcome with the state machine's response.
type Result struct {
	Outcome Outcome
	// IsDropped says that Err is missing, and Value too unless it is short.
	IsDropped  bool
	Value, Err []byte
}

const (
	// shortBytes is the size of a result that is never dropped, so long results cannot push out short ones.
	shortBytes = 32
	// ResultBytesMax is the size of the longest result that is kept at all.
	ResultBytesMax = 1 << 20

	flagDropped = 0x80
)

// weight is what a result counts against the budget.
func (r *Result) weight() int {
	if size := len(r.Value) + len(r.Err); size > shortBytes {
		return size
	}
	return 0
}

func (r *Result) drop() {
	r.IsDropped, r.Err = true, nil
	if len(r.Value) > shortBytes {
		r.Value = nil
	}
}

// Append appends as much of the result as is ever kept.
func (r Result) Append(b []byte) []byte {
	if r.weight() > ResultBytesMax {
		r.drop()
	}
	b = append(b, byte(r.Outcome)|codec.BoolByte(r.IsDropped)*flagDropped)
	return codec.AppendBytes(codec.AppendBytes(b, r.Value), r.Err)
}

// ReadResult reads what Append wrote. The result shares the input's memory.
func ReadResult(d *codec.Decoder) Result {
	flags := d.Byte()
	r := Result{Outcome: Outcome(flags &^ flagDropped), IsDropped: flags&flagDropped != 0, Value: d.Bytes(), Err: d.Bytes()}
	if r.Outcome > Unused {
		d.Fail()
	}
	return r
}
