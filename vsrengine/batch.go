package vsrengine

import (
	"encoding/binary"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The body of a batch is the concatenation of its commands, each preceded by its length
// as a uvarint. The entry's header holds the number of commands and their kind.

var errBatch = errors.New("vsrengine: a committed batch cannot be decoded: the group's replicas run incompatible versions")

func kindOf(k engine.Kind) vsr.EntryKind {
	if k == engine.KindControl {
		return vsr.KindControl
	}
	return vsr.KindUser
}

// batchedBytes is the size of a command within a batch's body.
func batchedBytes(data int) int { return data + uvarintBytes(uint64(data)) }

func uvarintBytes(n uint64) int {
	size := 1
	for ; n >= 0x80; n >>= 7 {
		size++
	}
	return size
}

func appendCommand(body, data []byte) []byte {
	return append(binary.AppendUvarint(body, uint64(len(data))), data...)
}

// The position of a command in a body is known only after the length of the previous command has
// been read. If the body is not in the processor's cache, each command would wait for the memory on
// its own. So a body with many small commands is first read in one pass, whose loads overlap.
const (
	prefetchFrom         = 16   // commands in the body
	prefetchCommandBytes = 1024 // their average size, at most
	cacheLineBytes       = 64
)

// prefetch loads b into the processor's cache. Its result and the directive only keep the compiler
// from removing the loads.
//
//go:noinline
func prefetch(b []byte) (sum byte) {
	for i := 0; i < len(b); i += cacheLineBytes {
		sum += b[i]
	}
	return sum
}

// unbatch appends the commands of an entry to the given slice. Their Data points into
// the entry's body.
func unbatch(e *vsr.Entry, out []engine.Entry) ([]engine.Entry, error) {
	kind := engine.KindCommand
	switch e.Kind {
	case vsr.KindUser:
	case vsr.KindControl:
		kind = engine.KindControl
	default:
		return out, nil
	}
	body := e.Body
	if e.Count >= prefetchFrom && len(body) <= prefetchCommandBytes*int(e.Count) {
		prefetch(body)
	}
	for i := range e.Count {
		n, used := binary.Uvarint(body)
		if used <= 0 || n > uint64(len(body)-used) {
			return out, errBatch
		}
		end := used + int(n)
		out = append(out, engine.Entry{})
		x := &out[len(out)-1] // set in place: copying a struct that was just written stalls the processor
		x.Position, x.Term, x.Kind, x.Data = engine.Position(e.First)+engine.Position(i), termOf(e.View), kind, body[used:end:end]
		body = body[end:]
	}
	if len(body) != 0 {
		return out, errBatch
	}
	return out, nil
}
