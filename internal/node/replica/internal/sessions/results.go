package sessions

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file keeps results for retries, and limits those that all sessions of a table keep together. Each
// session's own limit is not enough: with the default limits they could keep 625 MiB. A retry whose result
// was dropped gets ErrResultGone, so replicas need not drop the same results.

// ResultLifetime is how long a result is kept for a retry, by the group's time.
const ResultLifetime = 10 * time.Minute

const (
	// keptBytes is the least room for the results, unless the node is short of memory.
	keptBytes = 64 << 20
	// keptStep is how many bytes of results are added between two checks, and the room in a shortage.
	keptStep = 4 << 20
)

// Keep stores a copy of an executed command's result in the command's record, if the record still exists.
// Then it drops the session's oldest results until the others fit. It reports whether it is time for
// DropResults, which visits all sessions, and so runs less often in a large table.
func (t *Table) Keep(s *Session, seq uint64, commandTime int64, value []byte, err string) (crowded bool) {
	size := len(value) + len(err)
	if at, found := s.find(seq); found && size <= t.resultMax {
		r := &s.records[at]
		r.kept, r.time, r.value, r.err = true, commandTime, slices.Clone(value), err
		s.resultBytes += size
		s.dropOldest(t.resultMax)
	}
	t.unchecked += min(size, t.resultMax)
	return t.unchecked >= max(keptStep, 256*len(t.byID))
}

// Receipt answers a retry of a command that was executed before in the given history.
func (s *Session) Receipt(seq uint64, history engine.UUID) (service.Receipt, error) {
	at, found := s.find(seq)
	if !found {
		return service.Receipt{}, errAcknowledged()
	}
	rec := &s.records[at]
	if !rec.kept {
		return service.Receipt{}, &engine.Error{Code: engine.CodeResultGone, Happened: engine.Yes, Index: rec.number, Duplicate: true,
			Message: fmt.Sprintf("the command happened, as number %d; its result is no longer kept: it has expired or was purged, it was over limits.session_result_bytes or the limit for all sessions, or a durable machine was started again", rec.number)}
	}
	return service.Receipt{Token: service.Token{History: history, Number: rec.number}, Value: bytes.Clone(rec.value), Err: rec.err, Duplicate: true}, nil
}

func errAcknowledged() error {
	return &engine.Error{Code: engine.CodeResultGone, Happened: engine.Yes, Duplicate: true, Message: "the command happened and its answer was acknowledged"}
}

// DropResults drops the results of the sessions that keep the most, until the others fit. So long results
// cannot push out short ones.
func (t *Table) DropResults(shortOfMemory bool) {
	t.unchecked = 0
	over := -max(keptBytes, 2*int64(t.resultMax), int64(t.limit)<<10)
	if shortOfMemory {
		over = -keptStep
	}
	for _, s := range t.byID {
		over += int64(s.resultBytes)
	}
	if over <= 0 {
		return
	}
	var keeping []*Session
	for _, s := range t.byID {
		if s.resultBytes > 0 {
			keeping = append(keeping, s)
		}
	}
	slices.SortFunc(keeping, func(a, b *Session) int {
		return cmp.Or(cmp.Compare(b.resultBytes, a.resultBytes), bytes.Compare(a.ID[:], b.ID[:]))
	})
	for i := 0; over > 0; i++ {
		over -= int64(keeping[i].resultBytes)
		keeping[i].dropOldest(0)
	}
}

// dropOldest drops the oldest results until the others fit into the given number of bytes.
func (s *Session) dropOldest(bytesMax int) {
	for i := 0; s.resultBytes > bytesMax; i++ {
		s.drop(&s.records[i])
	}
}

func (s *Session) drop(r *record) {
	s.resultBytes -= r.bytes()
	r.kept, r.value, r.err = false, nil, ""
}

// HasResults reports whether ExpireResults would drop any.
func (t *Table) HasResults(isOld func(commandTime int64) bool) bool {
	for _, s := range t.byID {
		if slices.ContainsFunc(s.records, func(r record) bool { return r.expires() && isOld(r.time) }) {
			return true
		}
	}
	return false
}

// ExpireResults drops old results. Their records stay, so that no retry is executed.
func (t *Table) ExpireResults(isOld func(commandTime int64) bool) {
	for _, s := range t.byID {
		for i := range s.records {
			if r := &s.records[i]; r.expires() && isOld(r.time) {
				s.drop(r)
			}
		}
	}
}
