// Package journallog keeps raft's log in a journal, which tells damaged entries from interrupted
// writes, and can replace them. It fetches no entries from other replicas: the engine does that.
//
// Read journallog.go first: how the log is rebuilt from the journal's records. journalio.go has the
// calls of raft, and rewrite.go the recovery of a journal that has lost records.
package journallog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/hashicorp/raft"
)

// Log keeps raft's log in a storage/journal, with the few values that raft stores
// beside it. It never returns damaged data: a read returns the stored entry or an error.
//
// EntryOf converts raft's entries to the journal's. The journal only appends, so the method
// load rebuilds the log by replaying its records in the order of writing. A record replaces all
// entries from its index on, as a new leader's entries do in raft. So the end of the log can be
// removed without a write: the next append replaces it. If the process ends before that append,
// the removed entries reappear. That does no harm: to raft it looks as if the leader's message
// had not arrived yet.
//
// Invariants, under mu: sums holds the checksums of the entries first to last. The field "last"
// is 0 if there are no entries. The field "lost" holds the entries that cannot be read.
type Log struct {
	j    *journal.Journal
	seed uint64
	// onLost is called when damage is found while the log is in use.
	onLost func()

	storing chan struct{} // a semaphore: one append at a time
	writes  []vsr.Write
	setting chan struct{} // a semaphore: each record has all values, so it must be made after the previous one is stored

	mu     sync.Mutex
	stored sync.Cond // broadcast when the field "durable" or "failed" changes
	ticket vsr.Ticket
	// durable is the ticket of the last durable write. The field "failed" is the error after
	// which no write can become durable any more.
	durable vsr.Ticket
	failed  error

	first, last uint64
	sums        []vsr.Checksum
	lost        map[uint64]lostEntry
	// special has the index of each entry that is not of type raft.LogCommand. It may have other indexes too.
	special map[uint64]bool
	// uncertain: there is damage whose place in the log is unknown. highest is then the highest
	// index at which the log may have ended.
	uncertain bool
	highest   uint64
	endLost   error // from journal.Report
	values    map[string][]byte
	ahead     readAhead
	dropAhead *time.Timer // empties "ahead"; nil before the first read
}

// lostEntry is what is still known of a damaged entry.
type lostEntry struct{ term uint64 } // 0 if unknown

// Dir is the name of the journal's directory in the replica's directory.
const Dir = "journal"

const (
	journalFirstBytes = 256 << 10 // size of the first files; later ones grow with the log
	journalFileBytes  = 64 << 20
)

// Config returns the settings of a replica's journal in dir.
func Config(c *engine.Config, dir string, fsys journal.FS, log *slog.Logger) journal.Config {
	return journal.Config{
		Dir: dir, FS: fsys, Cluster: c.Cluster, Group: c.Group.ID, Replica: vsr.ID(max(1, xxhash.Sum64String(string(c.Self)))), Node: string(c.Self), Plain: true, Short: c.ShortOfDisk, MayGrow: c.MayGrow,
		PipelineMax: 1, BatchBytesMax: logstore.EntryBytesMax, SegmentBytes: journalFileBytes, SegmentFirst: journalFirstBytes, Logger: log,
		SharedLog: c.SharedLog(),
	}
}

// Open opens the log in dir. If fresh is true, Open may create the log.
func Open(c journal.Config, fresh bool, onLost func()) (*Log, error) {
	formatted, err := journal.Formatted(c.FS, c.Dir)
	if err != nil {
		return nil, err
	}
	l := &Log{
		seed: vsr.Seed(c.Cluster, c.Group), storing: make(chan struct{}, 1), setting: make(chan struct{}, 1),
		lost: map[uint64]lostEntry{}, special: map[uint64]bool{}, onLost: onLost,
	}
	l.stored.L = &l.mu
	c.Durable, c.Failed, c.Damaged = l.durableThrough, l.fail, l.foundDamaged
	var found journal.Found
	if !formatted && fresh {
		l.j, found, err = journal.CreatePlain(c, nil)
	} else {
		l.j, found, err = journal.Open(c)
	}
	if err != nil {
		return nil, err
	}
	if l.values, err = decodeValues(found.Record); err != nil {
		return nil, errors.Join(err, l.j.Close())
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load(&found.State)
	l.endLost = found.Report.EndLost
	return l, nil
}

// Flags of a record. They are in Header.Count, in the bits above the entry type.
const (
	// flagBegins: no earlier record belongs to the log.
	flagBegins = 1 << (8 + iota)
	// flagRepaired: the record replaces one damaged entry and keeps all others.
	flagRepaired
	// flagCut: the log ends before this index. The record holds no entry.
	flagCut
)

// extensionsMax is the most bytes of Extensions that an entry may have. They are stored in
// Header.Time, after a length byte.
const extensionsMax = 7

// EntryOf converts an entry of raft's log to the form in which the journal stores it and
// replicas send it to each other.
func EntryOf(l *raft.Log, flags uint32, seed uint64) (vsr.Entry, error) {
	if len(l.Extensions) > extensionsMax {
		return vsr.Entry{}, fmt.Errorf("entry %d has %d bytes of extensions: the limit is %d", l.Index, len(l.Extensions), extensionsMax)
	}
	ext := [8]byte{byte(len(l.Extensions))}
	copy(ext[1:], l.Extensions)
	h := vsr.Header{
		BodyChecksum: vsr.BodySum(l.Data), View: vsr.View(l.Term), Op: vsr.Op(l.Index), Time: int64(binary.LittleEndian.Uint64(ext[:])),
		Count: uint32(l.Type) | flags, Size: uint32(len(l.Data)), Kind: vsr.KindUser,
	}
	h.Checksum = h.Sum(seed)
	return vsr.Entry{Header: h, Body: l.Data}, nil
}

// typeOf returns the type that EntryOf has stored in a header.
func typeOf(h *vsr.Header) raft.LogType { return raft.LogType(h.Count & 0xff) }

// LogOf is the reverse of EntryOf.
func LogOf(e *vsr.Entry, into *raft.Log) {
	*into = raft.Log{Index: uint64(e.Op), Term: uint64(e.View), Type: typeOf(&e.Header), Data: e.Body}
	var ext [8]byte
	binary.LittleEndian.PutUint64(ext[:], uint64(e.Time))
	if n := min(int(ext[0]), extensionsMax); n > 0 {
		into.Extensions = slices.Clone(ext[1 : 1+n])
	}
}

func (l *Log) load(st *vsr.State) {
	ambiguous := false
	for i := range st.Slots {
		ambiguous = l.replay(&st.Slots[i], ambiguous)
	}
	l.uncertain = l.uncertain || ambiguous || st.Unplaced
}

// replay applies one record. If the record's header is damaged, only its index is known. Such a
// record replaced either one entry, or all entries from its index on. replay assumes that it
// replaced one entry, and returns true because this is uncertain. The index of the next record
// shows where the log ended, and so whether the assumption was right. The parameter "ambiguous" is
// the result for the previous record. The caller holds mu.
func (l *Log) replay(s *vsr.Slot, ambiguous bool) (stillOpen bool) {
	index, flags, known := uint64(s.Op), uint32(0), s.Checksum != 0
	if known {
		flags = s.Count
	}
	switch {
	case flags&flagRepaired != 0:
		if l.has(index) {
			l.put(index, s)
		}
		return ambiguous
	case flags&flagBegins != 0:
		l.clearEntries()
		l.uncertain, l.highest = false, 0
	case l.last == 0 || index == l.last+1: // the entries before the first record were trimmed
	case known && index <= l.last:
		// The index may be below l.first: trimming removes whole files, so the oldest file may
		// begin with entries that this record replaced.
		l.truncate(index)
	case l.has(index):
		l.put(index, s)
		return true
	default: // the assumption about an earlier damaged record was wrong
		l.uncertain = true
		l.clearEntries()
	}
	if flags&flagCut == 0 {
		l.put(index, s)
	}
	return false
}

// put stores a record as the next entry or in place of an existing one. The caller holds mu.
func (l *Log) put(index uint64, s *vsr.Slot) {
	if l.has(index) {
		l.sums[index-l.first] = s.Checksum
	} else {
		l.extend(index, s.Checksum)
	}
	l.highest = max(l.highest, index)
	l.noteType(&s.Header)
	if s.Damaged {
		l.lost[index] = lostEntry{term: uint64(s.View)}
	} else {
		delete(l.lost, index)
	}
}

// noteType must be called for each entry that enters the log. The caller holds mu.
func (l *Log) noteType(h *vsr.Header) {
	if typeOf(h) != raft.LogCommand {
		l.special[uint64(h.Op)] = true
	}
}

// IsInnerCommand reports whether the log has an intact entry of type raft.LogCommand at an index, and
// further entries after it. It does not read from the disk.
func (l *Log) IsInnerCommand(index uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, lost := l.lost[index]
	return l.has(index) && index < l.last && !lost && !l.special[index]
}

// extend appends an entry. The caller holds mu.
func (l *Log) extend(index uint64, sum vsr.Checksum) {
	if l.last == 0 {
		l.first = index
	}
	l.sums, l.last = append(l.sums, sum), index
}

// The method "has" reports whether index is in the log. The caller holds mu.
func (l *Log) has(index uint64) bool {
	return l.last != 0 && index >= l.first && index <= l.last
}

// clearEntries drops all entries. The caller holds mu.
func (l *Log) clearEntries() {
	l.first, l.last, l.sums = 0, 0, nil
	clear(l.lost)
	clear(l.special)
}

// truncate drops the entries from the given index on. The caller holds mu.
func (l *Log) truncate(index uint64) {
	if index <= l.first {
		l.clearEntries()
		return
	}
	l.sums = l.sums[:index-l.first]
	l.last = index - 1
	maps.DeleteFunc(l.lost, func(i uint64, _ lostEntry) bool { return i >= index })
}
