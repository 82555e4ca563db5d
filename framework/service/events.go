package service

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// An EventQuery selects events.
type EventQuery struct {
	Topic string
	// Prefix selects all topics that begin with Topic.
	Prefix bool
	// After is where the events begin. The zero position is the replica's present state.
	After EventPosition
	// First asks only for the first event, without its data, for a caller that merely wants to be woken.
	First bool
	// Client names who waits. A node passes only so many waits on to other nodes, and each name gets a share.
	Client string
}

// EventPageBytes is the size at which an EventPage ends. Its last event may exceed that.
const EventPageBytes = 32 << 10

// An EventPage has all selected events between the query's position and its own.
type EventPage struct {
	Events   []Event
	Position EventPosition
}

// An Event is an fsm.Event as clients see it.
type Event struct {
	Topic string
	// Data must not be modified.
	Data []byte
	// Err says why Data is missing: it was over limits.result_bytes.
	Err  string
	Time time.Time
	// Position is directly after this event.
	Position EventPosition
}

// An EventPosition is a point between two events of a group. All replicas understand it.
type EventPosition struct {
	// History is that of Number. Zero stands for the present one.
	History engine.UUID
	// Number is the command that emitted the last event before this point, or the last command before
	// the tick that did.
	Number uint64
	// Tick is that tick's position in the log, 0 for a command.
	Tick engine.Position
	// Count is how many outputs of that command or tick are before this point.
	Count uint32
}

// AllOutputs is the Count of a position after a whole command or tick.
const AllOutputs = math.MaxUint32

// AfterCommand returns the position after the events of a command. The events of later ticks follow it.
func AfterCommand(t Token) EventPosition {
	return EventPosition{History: t.History, Number: t.Number, Count: AllOutputs}
}

// Compare orders two positions of one history.
func (p EventPosition) Compare(o EventPosition) int {
	return cmp.Or(cmp.Compare(p.Number, o.Number), cmp.Compare(p.Tick, o.Tick), cmp.Compare(p.Count, o.Count))
}

// String returns the text form, which begins with Number and is otherwise opaque.
func (p EventPosition) String() string {
	if p == (EventPosition{}) {
		return "now"
	}
	b := binary.AppendUvarint(binary.AppendUvarint(p.History[:], uint64(p.Tick)), uint64(p.Count+1))
	return strconv.FormatUint(p.Number, 10) + "." + hex.EncodeToString(b)
}

// ParseEventPosition reads a position's text form. It also accepts the number of a command, and "now"
// or "" for the zero position.
func ParseEventPosition(text string) (EventPosition, error) {
	if text == "" || text == "now" {
		return EventPosition{}, nil
	}
	number, rest, more := strings.Cut(text, ".")
	n, err := strconv.ParseUint(number, 10, 64)
	p := AfterCommand(Token{Number: n})
	if err == nil && !more {
		return p, nil
	}
	b, _ := hex.DecodeString(rest)
	b = b[copy(p.History[:], b):]
	tick, used := binary.Uvarint(b)
	count, _ := binary.Uvarint(b[max(used, 0):])
	if p.Tick, p.Count = engine.Position(tick), uint32(count)-1; p.String() != text {
		return EventPosition{}, engine.ErrInvalid.Because("%.80q is no position: send a position as you received it, a command's number, or \"now\"", text)
	}
	return p, nil
}
