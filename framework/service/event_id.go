package service

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"strconv"

	"github.com/diarchy/diarchy/framework/engine"
)

// An EventID names an event for consumers. It is fixed when the event is emitted, and no other event of any group gets
// it. The zero value names none.
type EventID struct {
	// Number is the command that has emitted the event, or the last command before the timer that has.
	Number uint64
	// Ordinal counts the events with that Number, from 1.
	Ordinal uint64
	// History is derived from the group's history and the event's time. It tells apart events whose numbers were
	// given out again after a loss.
	History uint64
}

// The widths of the text form's parts.
const (
	numberDigits, ordinalDigits, historyDigits = 16, 12, 16

	eventIDBytes = numberDigits + 1 + ordinalDigits + 1 + historyDigits
)

// IsZero reports whether the id names no event.
func (id EventID) IsZero() bool { return id == EventID{} }

// Compare orders the events of a group. It ignores History.
func (id EventID) Compare(o EventID) int {
	return cmp.Or(cmp.Compare(id.Number, o.Number), cmp.Compare(id.Ordinal, o.Ordinal))
}

// String returns 46 characters, or none for the zero value. The texts sort like the events.
func (id EventID) String() string {
	if id.IsZero() {
		return ""
	}
	b := append(appendPadded(make([]byte, 0, eventIDBytes), id.Number, numberDigits), '-')
	b = append(appendPadded(b, id.Ordinal, ordinalDigits), '-')
	return string(hex.AppendEncode(b, binary.BigEndian.AppendUint64(make([]byte, 0, 8), id.History)))
}

func appendPadded(b []byte, n uint64, width int) []byte {
	digits := strconv.AppendUint(make([]byte, 0, 20), n, 10)
	for range width - len(digits) {
		b = append(b, '0')
	}
	return append(b, digits...)
}

// ParseEventID reads what EventID.String has returned.
func ParseEventID(text string) (EventID, error) {
	var id EventID
	if len(text) == eventIDBytes { // the comparison below finds all errors
		id.Number, _ = strconv.ParseUint(text[:numberDigits], 10, 64)
		id.Ordinal, _ = strconv.ParseUint(text[numberDigits+1:][:ordinalDigits], 10, 64)
		id.History, _ = strconv.ParseUint(text[eventIDBytes-historyDigits:], 16, 64)
	}
	if id.String() != text {
		return EventID{}, engine.ErrInvalid.Because("%.80q is not an event id: send the id as you have received it", text)
	}
	return id, nil
}

// MarshalText implements encoding.TextMarshaler.
func (id EventID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *EventID) UnmarshalText(text []byte) (err error) {
	*id, err = ParseEventID(string(text))
	return err
}

// RelaysEvent reports whether the key begins with an event id. Its command then comes from a consumer, and may exceed
// the limit of the backlog. Otherwise two full groups that feed each other could never drain.
func (k IdempotencyKey) RelaysEvent() bool {
	if len(k.Name) < eventIDBytes {
		return false
	}
	_, err := ParseEventID(k.Name[:eventIDBytes])
	return err == nil
}
