package journallog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/hashicorp/raft"
)

// This file implements raft.LogStore, raft.StableStore and logstore.Repairer for Log.

var errNotFound = errors.New(logstore.NotFound)

// FirstIndex implements raft.LogStore.
func (l *Log) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, nil
}

// LastIndex implements raft.LogStore.
func (l *Log) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// GetLog implements raft.LogStore. For a damaged entry it returns a *logstore.LostError.
func (l *Log) GetLog(index uint64, into *raft.Log) error {
	l.mu.Lock()
	if !l.has(index) {
		l.mu.Unlock()
		return raft.ErrLogNotFound
	}
	if _, lost := l.lost[index]; lost {
		l.mu.Unlock()
		return &logstore.LostError{Index: index}
	}
	sums := l.sums[index-l.first:]
	if e := l.ahead.take(index, sums[0]); e != nil {
		LogOf(e, into)
		l.mu.Unlock()
		return nil
	}
	es := make([]vsr.Entry, min(len(sums), l.ahead.wanted(index)))
	for i := range es {
		es[i].Header = vsr.Header{Op: vsr.Op(index) + vsr.Op(i), Checksum: sums[i], Size: 1}
	}
	l.mu.Unlock()
	n, err := l.j.FillRun(es)
	if errors.Is(err, journal.ErrDamaged) {
		l.markLost(index, es[0].Checksum)
		return &logstore.LostError{Index: index}
	}
	if err != nil {
		return err
	}
	LogOf(&es[0], into)
	l.keepAhead(es[:n])
	return nil
}

// keepAhead keeps the entries of a read for the next calls of GetLog.
func (l *Log) keepAhead(entries []vsr.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ahead.keep(entries)
	if l.dropAhead != nil {
		l.dropAhead.Reset(windowsFor)
		return
	}
	l.dropAhead = time.AfterFunc(windowsFor, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.ahead = readAhead{}
	})
}

// foundDamaged is called by the journal's scrubber.
func (l *Log) foundDamaged(op vsr.Op, sum vsr.Checksum) {
	if l.markLost(uint64(op), sum) && l.onLost != nil {
		l.onLost()
	}
}

// markLost records that an entry is damaged. It returns false if that entry is no longer in
// the log.
func (l *Log) markLost(index uint64, sum vsr.Checksum) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.has(index) || l.sums[index-l.first] != sum {
		return false
	}
	if _, known := l.lost[index]; !known {
		l.lost[index] = lostEntry{}
	}
	return true
}

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l *Log) StoreLogs(logs []*raft.Log) error {
	l.mu.Lock()
	last, flags := l.last, uint32(0)
	l.mu.Unlock()
	if last == 0 {
		flags = flagBegins
	} else if logs[0].Index != last+1 {
		return fmt.Errorf("entry %d does not follow the last one, %d", logs[0].Index, last)
	}
	return l.store(logs, flags, func(index uint64, sum vsr.Checksum) { l.extend(index, sum) })
}

// Damage implements logstore.Repairer. It reads nothing: the whole log was read when it was opened.
func (l *Log) Damage(above uint64) (d logstore.Damage, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, index := range slices.Sorted(maps.Keys(l.lost)) {
		if index > above {
			d.Lost = append(d.Lost, index)
		}
	}
	if e := l.lost[l.last]; e.term != 0 {
		d.EndTerm, d.EndIndex = e.term, l.last
	}
	if d.Uncertain = l.uncertain; d.Uncertain {
		d.EndTerm, d.EndIndex, d.Cause = 0, l.highest, l.endLost
	}
	return d, nil
}

// Repair implements logstore.Repairer. It skips the entries that are no longer lost: a new leader may have replaced them
// while they were fetched.
func (l *Log) Repair(logs []*raft.Log) error {
	l.storing <- struct{}{}
	defer func() { <-l.storing }()
	l.mu.Lock()
	logs = slices.DeleteFunc(slices.Clone(logs), func(log *raft.Log) bool {
		_, lost := l.lost[log.Index]
		return !lost
	})
	l.mu.Unlock()
	if len(logs) == 0 {
		return nil
	}
	return l.write(logs, flagRepaired, func(index uint64, sum vsr.Checksum) {
		if l.has(index) {
			l.sums[index-l.first] = sum
			delete(l.lost, index)
		}
	})
}

// Cut durably removes the entries from the given index on. Index 0 removes all.
func (l *Log) Cut(index uint64) error {
	l.mu.Lock()
	flags := uint32(flagCut)
	if index <= l.first || l.last == 0 {
		flags |= flagBegins
	}
	l.mu.Unlock()
	err := l.store([]*raft.Log{{Index: max(index, 1)}}, flags, func(index uint64, _ vsr.Checksum) {
		l.uncertain = l.uncertain && flags&flagBegins == 0
		if l.last != 0 {
			l.truncate(index)
		}
	})
	if err != nil || flags&flagBegins == 0 {
		return err
	}
	// No damaged record belongs to the log any more. Without WriteHeal the journal would keep
	// the damaged files forever, and the next start would again find damage whose place in the
	// log is unknown.
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.awaitDurable(l.submit([]vsr.Write{{Kind: vsr.WriteHeal}}))
}

// store makes entries durable. Then it calls the function "enter" for each of them, with mu
// held. The first entry gets all the flags. Of these flags, the other entries get only
// flagRepaired.
func (l *Log) store(logs []*raft.Log, flags uint32, enter func(index uint64, sum vsr.Checksum)) error {
	l.storing <- struct{}{}
	defer func() { <-l.storing }()
	return l.write(logs, flags, enter)
}

// write is the method "store" for a caller that holds l.storing.
func (l *Log) write(logs []*raft.Log, flags uint32, enter func(index uint64, sum vsr.Checksum)) error {
	ws := l.writes[:0]
	for _, log := range logs {
		e, err := EntryOf(log, flags, l.seed)
		if err != nil {
			return err
		}
		ws = append(ws, vsr.Write{Kind: vsr.WriteEntry, Entry: e})
		flags &= flagRepaired
	}
	l.writes = ws
	defer clear(ws)
	done, err := l.j.Now(ws)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !done {
		if err := l.awaitDurable(l.submit(ws)); err != nil {
			return err
		}
	}
	for i := range ws {
		enter(uint64(ws[i].Entry.Op), ws[i].Entry.Checksum)
		l.noteType(&ws[i].Entry.Header)
	}
	return nil
}

// submit hands writes to the journal and returns the last write's ticket. The caller holds mu,
// so the journal gets the writes in the order of their tickets.
func (l *Log) submit(ws []vsr.Write) vsr.Ticket {
	for i := range ws {
		l.ticket++
		ws[i].Ticket = l.ticket
	}
	l.j.Append(ws)
	return l.ticket
}

// awaitDurable waits until a ticket is durable. The caller holds mu. awaitDurable releases mu
// while it waits.
func (l *Log) awaitDurable(t vsr.Ticket) error {
	for l.durable < t && l.failed == nil {
		l.stored.Wait()
	}
	if l.durable < t {
		return l.failed
	}
	return nil
}

func (l *Log) durableThrough(t vsr.Ticket) {
	l.mu.Lock()
	l.durable = t
	l.mu.Unlock()
	l.stored.Broadcast()
}

func (l *Log) fail(err error) {
	l.mu.Lock()
	l.failed = cmp.Or(l.failed, err)
	l.mu.Unlock()
	l.stored.Broadcast()
}

// DeleteRange implements raft.LogStore. If entries are deleted from the beginning of the log,
// the journal removes them from the disk later. If they are deleted from the end, they are
// removed only in memory (see Log).
func (l *Log) DeleteRange(low, high uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.last == 0 || low > l.last || high < l.first:
		return nil
	case low > l.first && high < l.last:
		return fmt.Errorf("entries %d to %d are neither the beginning nor the end of the log, %d to %d", low, high, l.first, l.last)
	case low > l.first:
		l.truncate(low)
		return nil
	case high >= l.last:
		l.clearEntries()
		// The next entry will mark the new beginning of the log (flagBegins). Write a separate
		// record that marks it too: if one of the two records gets damaged, the deleted entries
		// still do not come back.
		e, err := EntryOf(&raft.Log{Index: high + 1}, flagBegins|flagCut, l.seed)
		if err != nil {
			return err
		}
		l.submit([]vsr.Write{{Kind: vsr.WriteEntry, Entry: e}})
	default:
		l.sums, l.first = l.sums[high+1-l.first:], high+1
		maps.DeleteFunc(l.lost, func(i uint64, _ lostEntry) bool { return i <= high })
		maps.DeleteFunc(l.special, func(i uint64, _ bool) bool { return i <= high })
	}
	l.submit([]vsr.Write{{Kind: vsr.WriteTrim, Op: vsr.Op(high + 1)}})
	return l.failed
}

// Set implements raft.StableStore.
func (l *Log) Set(key, value []byte) error { return l.SetAll(map[string][]byte{string(key): value}) }

// SetAll stores several values with one write. A crash keeps all of them or none.
func (l *Log) SetAll(changes map[string][]byte) error {
	l.setting <- struct{}{}
	defer func() { <-l.setting }()
	l.mu.Lock()
	defer l.mu.Unlock()
	values := maps.Clone(l.values)
	for key, value := range changes {
		values[key] = slices.Clone(value)
	}
	record := encodeValues(values)
	if len(record) > journal.PlainRecordMax {
		return fmt.Errorf("the values stored beside the log have %d bytes: there is room for %d", len(record), journal.PlainRecordMax)
	}
	if err := l.awaitDurable(l.submit([]vsr.Write{{Kind: vsr.WriteRecord, Data: record}})); err != nil {
		return err
	}
	l.values = values
	return nil
}

// Get implements raft.StableStore.
func (l *Log) Get(key []byte) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	value, ok := l.values[string(key)]
	if !ok {
		return nil, errNotFound
	}
	return value, nil
}

// SetUint64 implements raft.StableStore.
func (l *Log) SetUint64(key []byte, value uint64) error {
	return l.Set(key, Uint64(value))
}

// Uint64 returns a number in the form that GetUint64 reads.
func Uint64(value uint64) []byte { return binary.LittleEndian.AppendUint64(nil, value) }

// GetUint64 implements raft.StableStore.
func (l *Log) GetUint64(key []byte) (uint64, error) {
	value, err := l.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("the value of %s is not a number", key)
	}
	return binary.LittleEndian.Uint64(value), nil
}

// Stats returns the journal's counters.
func (l *Log) Stats() journal.Stats { return l.j.Stats() }

// Span is journal.Journal.Span.
func (l *Log) Span(from, through uint64) int64 { return l.j.Span(vsr.Op(from), vsr.Op(through)) }

// MakeRoom is journal.Journal.MakeRoom.
func (l *Log) MakeRoom() { l.j.MakeRoom() }

// StopWaitingForRoom is journal.Journal.StopWaitingForRoom.
func (l *Log) StopWaitingForRoom() { l.j.StopWaitingForRoom() }

// Close implements io.Closer. The journal drops pending writes, so the callers that wait for
// them get an error.
func (l *Log) Close() error {
	err := l.j.Close()
	l.fail(logstore.ErrClosed)
	return err
}

// encodeValues writes, for each value in the order of the names: the name's length, the name,
// the value's length, the value.
func encodeValues(values map[string][]byte) (b []byte) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		b = append(binary.AppendUvarint(b, uint64(len(key))), key...)
		b = append(binary.AppendUvarint(b, uint64(len(values[key]))), values[key]...)
	}
	return b
}

func decodeValues(b []byte) (map[string][]byte, error) {
	values := map[string][]byte{}
	next := func() (part []byte, ok bool) {
		n, used := binary.Uvarint(b)
		if used <= 0 || n > uint64(len(b)-used) {
			return nil, false
		}
		part, b = b[used:used+int(n)], b[used+int(n):]
		return part, true
	}
	for len(b) > 0 {
		key, ok := next()
		value, ok2 := next()
		if !ok || !ok2 {
			return nil, errors.New("the values stored beside the log cannot be read: another release wrote them")
		}
		values[string(key)] = slices.Clone(value)
	}
	return values, nil
}

// CheckFiles is engine.FileChecker.CheckFiles.
func (l *Log) CheckFiles() error { return l.j.CheckFiles() }
