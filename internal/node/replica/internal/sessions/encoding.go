package sessions

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// The flags of a session in a snapshot.
const (
	sessionOrdered = 1
	sessionOwned   = 2 // only from level.SessionOwners on
	sessionCaller  = 4 // only from level.Callers on
)

// The flags of a record.
const (
	recordKept  = 1
	recordKeyed = 2 // only from level.IdempotencyKeys on
	recordTimed = 4 // only from level.ResultLifetime on
)

// Append writes the number of sessions, then the list of each owner, the longest first. A snapshot
// has room for at most resultsMax bytes of results, so the first sessions may lose their results.
func (t *Table) Append(b []byte, resultsMax int, withTimes bool) []byte {
	b = binary.AppendUvarint(b, uint64(len(t.byID)))
	results := 0
	for _, s := range t.byID {
		results += s.resultBytes
	}
	for _, h := range slices.Concat(t.owners.sorted(), t.timed.sorted()) {
		for s := h.oldest; s != nil; s = s.after {
			b = s.appendTo(b, results <= resultsMax, withTimes)
			results -= s.resultBytes
		}
	}
	return b
}

// appendTo writes id, flags, the owner if there is one, caller, timeout and name if one of them is set,
// acked, next, the number of records, and the records. A record is seq, number, flags, its key if it has one,
// its time if the result can expire, and the result if it is kept.
func (s *Session) appendTo(b []byte, withResults, withTimes bool) []byte {
	b = append(b, s.ID[:]...)
	isCaller := s.Caller != 0 || s.Timeout != 0 || s.Name != ""
	b = append(b, codec.BoolByte(s.ordered)*sessionOrdered|codec.BoolByte(s.holding.owner != 0)*sessionOwned|codec.BoolByte(isCaller)*sessionCaller)
	if b = codec.AppendOwner(b, s.holding.owner); isCaller {
		b = codec.AppendBytes(binary.AppendUvarint(binary.AppendUvarint(b, s.Caller), uint64(s.Timeout)), []byte(s.Name))
	}
	b = binary.AppendUvarint(b, s.acked)
	b = binary.AppendUvarint(b, s.next)
	b = binary.AppendUvarint(b, uint64(len(s.records)))
	for i := range s.records {
		r := &s.records[i]
		b = binary.AppendUvarint(b, r.seq)
		b = binary.AppendUvarint(b, r.number)
		isTimed := withTimes && withResults && r.expires()
		b = append(b, codec.BoolByte(r.kept && withResults)*recordKept|codec.BoolByte(r.key != codec.KeyID{})*recordKeyed|codec.BoolByte(isTimed)*recordTimed)
		if r.key != (codec.KeyID{}) {
			b = append(b, r.key[:]...)
		}
		if isTimed {
			b = binary.LittleEndian.AppendUint64(b, uint64(r.time))
		}
		if r.kept && withResults {
			b = codec.AppendBytes(b, r.value)
			b = codec.AppendBytes(b, []byte(r.err))
		}
	}
	return b
}

var errBadSessions = errors.New("session table is damaged")

// Decode fills an empty table with the bytes that Table.Append wrote. Results without a time get that of the snapshot.
func (t *Table) Decode(b []byte, snapshotTime int64) error {
	d := codec.Decoder{Rest: b}
	for range d.Count(16) {
		s := &Session{}
		copy(s.ID[:], d.Take(16))
		flags, owner := d.Byte(), service.Owner(0)
		if s.ordered = flags&sessionOrdered != 0; flags&sessionOwned != 0 {
			owner = service.Owner(d.Uint64())
		}
		if flags&sessionCaller != 0 {
			s.Caller, s.Timeout, s.Name = d.Uvarint(), time.Duration(d.Uvarint()), string(d.Bytes())
		}
		s.acked, s.next = d.Uvarint(), d.Uvarint()
		for range d.Count(3) {
			r := record{seq: d.Uvarint(), number: d.Uvarint(), time: snapshotTime}
			has := d.Byte()
			if has&recordKeyed != 0 {
				copy(r.key[:], d.Take(len(r.key)))
			}
			if has&recordTimed != 0 {
				r.time = int64(d.Uint64())
			}
			r.kept = has&recordKept != 0
			if r.kept {
				r.value = slices.Clone(d.Bytes())
				r.err = string(d.Bytes())
				s.resultBytes += r.bytes()
			}
			if n := len(s.records); n > 0 && s.records[n-1].seq >= r.seq {
				return errBadSessions
			}
			s.records = append(s.records, r)
		}
		if d.Bad || t.byID[s.ID] != nil {
			return errBadSessions
		}
		t.add(s, owner)
	}
	if !d.Ended() {
		return errBadSessions
	}
	return nil
}

// Check returns an error if a decoded table has no session that Open could evict. No replica writes such a table.
func (t *Table) Check() error {
	if t.timed.count >= t.limit {
		return errBadSessions
	}
	return nil
}
