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
