package codec

import (
	"encoding/binary"
	"math"

	"github.com/diarchy/diarchy/framework/service"
)

// Limits are a group's limits after a change. The higher At is the later one (see service.GroupInfo.LimitsAt), and 0
// stands for those that the group was created with. Only the limits that can change are encoded.
type Limits struct {
	service.Limits
	At uint64
}

func (l *Limits) fields() []*int {
	return []*int{&l.ResultBytes, &l.Sessions, &l.SessionResultBytes, &l.Keys, &l.KeySeconds, &l.BacklogBytes}
}

// Append appends At and the limits, as uvarints.
func (l Limits) Append(b []byte) []byte {
	b = binary.AppendUvarint(b, l.At)
	for _, field := range l.fields() {
		b = binary.AppendUvarint(b, uint64(*field))
	}
	return b
}

// Limits reads what Limits.Append wrote.
func (d *Decoder) Limits() (l Limits) {
	l.At = d.Uvarint()
	for _, field := range l.fields() {
		*field = int(min(d.Uvarint(), math.MaxInt32))
	}
	return l
}

// After returns the limits after a change, which has no effect unless it is later.
func (l Limits) After(change Limits) Limits {
	if change.At <= l.At {
		return l
	}
	return Limits{l.With(change.Limits), change.At}
}

// Above returns the limits that can change and are higher than the other's. The rest are zero.
func (l Limits) Above(other Limits) service.Limits {
	l.Limits, other.Limits = l.WithAllDefaults(), other.WithAllDefaults()
	var higher Limits
	for i, field := range l.fields() {
		if *field > *other.fields()[i] {
			*higher.fields()[i] = *field
		}
	}
	return higher.Limits
}
