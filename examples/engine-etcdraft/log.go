package etcdraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/storage"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// diskLog stores raft's log and hard state. It implements raft.Storage, except for snapshots.
//
// It writes units: one unit is made durable by one write and one fsync. A unit holds records:
// entries, the hard state, and where the log begins. An entry replaces all entries from its
// index on. Files are only appended to, and are deleted when none of their records is needed.
//
// Units are numbered, so that openLog can tell why a unit is broken. If the unit with the next
// number or another file follows, the broken unit was once complete, and was damaged later.
// Otherwise a crash interrupted the write of this unit.
//
// Invariants, under mu: entries[i] has index base.index+1+i. Elements from entries[cached] on
// have their entry in memory. One goroutine writes; it may read everything without mu.
type diskLog struct {
	fs           storage.FS
	dir          string
	open         opener
	segmentBytes int64
	unit         []byte      // the unit being written
	unitEntries  []*pb.Entry // the unit's entries, so that they need not be decoded
	next         uint64      // number of the next unit
	syncs        atomic.Uint64

	mu          sync.Mutex
	base        place // the entry before entries[0]; its term is 0 if unknown
	entries     []slot
	cached      int
	cachedBytes int
	hard        *pb.HardState
	segments    []*segment // oldest first; new units are appended to the newest segment
}

type place struct{ index, term uint64 }

// slot says where an entry is stored.
type slot struct {
	term  uint64
	entry *pb.Entry // nil if it must be read from the file
	in    *segment
	at    int64 // offset of its record
	bytes int   // size of its record
	sum   uint32
}

type segment struct {
	file
	path string
	size int64
}

type file = storage.File

// An opener opens a file of the log, and creates it if needed.
type opener func(fsys storage.FS, path string) (file, error)

func openFile(fsys storage.FS, path string) (file, error) {
	return fsys.OpenFile(path, os.O_RDWR|os.O_CREATE)
}

const (
	unitHeader     = 16 // 8 bytes: number of the unit; 4: length of its records; 4: checksum of these two fields and the records
	recordHeader   = 21 // 1 byte: kind; 8: index; 8: term; 4: length of the data
	logSuffix      = ".log"
	cachedBytesMax = 32 << 20
	unitBytesKept  = 4 << 20 // largest buffer kept for the next unit
)

// Kinds of records. The kind of an entry is its raft type.
const (
	recordHard    = 0x10 // the hard state: its term is the record's term, and the data has the vote and the commit index
	recordCompact = 0x11 // the log begins after this index; the entries after it are kept
	recordRestart = 0x12 // the log is empty and begins after this index
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// store makes entries and the hard state durable.
func (l *diskLog) store(entries []*pb.Entry, hard *pb.HardState) error {
	l.begin()
	for _, x := range entries {
		l.put(byte(x.GetType()), place{x.GetIndex(), x.GetTerm()}, x.GetData())
	}
	l.unitEntries = entries
	return l.flush(hard)
}

// restart makes an empty log that begins after p, the end of a snapshot.
func (l *diskLog) restart(p place) error {
	l.begin()
	l.put(recordRestart, p, nil)
	return errors.Join(l.flush(l.hard), l.removeFiles())
}

// holds reports whether p is in the log.
func (l *diskLog) holds(p place) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	t, ok := l.term(p.index)
	return ok && t == p.term
}

func (l *diskLog) begin() {
	if cap(l.unit) > unitBytesKept {
		l.unit = nil
	}
	l.unit = append(l.unit[:0], make([]byte, unitHeader)...)
}

func (l *diskLog) put(kind byte, at place, data []byte) {
	l.unit = append(l.unit, kind)
	l.unit = binary.LittleEndian.AppendUint64(l.unit, at.index)
	l.unit = binary.LittleEndian.AppendUint64(l.unit, at.term)
	l.unit = binary.LittleEndian.AppendUint32(l.unit, uint32(len(data)))
	l.unit = append(l.unit, data...)
}

// flush appends the hard state to the unit, makes the unit durable and applies it. Each unit
// has the hard state, so older files can be deleted without losing it.
func (l *diskLog) flush(hard *pb.HardState) error {
	data := binary.LittleEndian.AppendUint64(nil, hard.GetVote())
	l.put(recordHard, place{term: hard.GetTerm()}, binary.LittleEndian.AppendUint64(data, hard.GetCommit()))
	binary.LittleEndian.PutUint64(l.unit, l.next)
	binary.LittleEndian.PutUint32(l.unit[8:], uint32(len(l.unit)-unitHeader))
	binary.LittleEndian.PutUint32(l.unit[12:], sumOf(l.unit))
	s, err := l.writable()
	if err != nil {
		return err
	}
	if _, err := s.WriteAt(l.unit, s.size); err != nil {
		return err
	}
	if err := s.Sync(); err != nil {
		return err
	}
	l.syncs.Add(1)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.applyUnit(s, l.unit)
}

func sumOf(unit []byte) uint32 {
	return crc32.Update(crc32.Checksum(unit[:12], castagnoli), castagnoli, unit[unitHeader:])
}

// writable returns the segment to write to. It creates a new segment if the newest one is full.
func (l *diskLog) writable() (*segment, error) {
	if n := len(l.segments); n > 0 && l.segments[n-1].size < l.segmentBytes {
		return l.segments[n-1], nil
	}
	path := filepath.Join(l.dir, fmt.Sprintf("%016x%s", l.next, logSuffix))
	f, err := l.open(l.fs, path)
	if err != nil {
		return nil, err
	}
	s := &segment{file: f, path: path}
	l.mu.Lock()
	l.segments = append(l.segments, s)
	l.mu.Unlock()
	return s, l.fs.SyncDir(l.dir)
}

// applyUnit applies a durable unit of segment s. The caller holds mu.
func (l *diskLog) applyUnit(s *segment, unit []byte) error {
	for at := unitHeader; at < len(unit); {
		r := unit[at:]
		if len(r) < recordHeader {
			return errors.New("a record is cut short")
		}
		p := place{binary.LittleEndian.Uint64(r[1:]), binary.LittleEndian.Uint64(r[9:])}
		n := recordHeader + int(binary.LittleEndian.Uint32(r[17:]))
		if n > len(r) {
			return errors.New("a record is cut short")
		}
		switch kind := r[0]; {
		case kind == recordHard && n == recordHeader+16:
			l.hard = hardState(p.term, binary.LittleEndian.Uint64(r[21:]), binary.LittleEndian.Uint64(r[29:]))
		case kind == recordCompact:
			l.beginAfter(p)
		case kind == recordRestart:
			l.truncate(0)
			l.base = p
		case kind <= byte(pb.EntryConfChangeV2):
			x := slot{term: p.term, in: s, at: s.size + int64(at), bytes: n, sum: crc32.Checksum(r[:n], castagnoli)}
			if len(l.unitEntries) > 0 {
				x.entry, l.unitEntries = l.unitEntries[0], l.unitEntries[1:]
			} else {
				x.entry = entryOf(append([]byte(nil), r[:n]...))
			}
			l.append(x)
		default:
			return fmt.Errorf("a record of unknown kind %d", kind)
		}
		at += n
	}
	s.size += int64(len(unit))
	l.next++
	return nil
}

// entryOf decodes an entry's record. The entry shares the record's memory.
func entryOf(r []byte) *pb.Entry {
	index, term := binary.LittleEndian.Uint64(r[1:]), binary.LittleEndian.Uint64(r[9:])
	return &pb.Entry{Type: pb.EntryType(r[0]).Enum(), Index: &index, Term: &term, Data: r[recordHeader:]}
}

func hardState(term, vote, commit uint64) *pb.HardState {
	return &pb.HardState{Term: &term, Vote: &vote, Commit: &commit}
}

// append adds an entry. The caller holds mu.
func (l *diskLog) append(s slot) {
	index := s.entry.GetIndex()
	if index <= l.base.index || index > l.last()+1 { // the entries before this one were in a deleted file
		l.truncate(0)
		l.base = place{index: index - 1}
	}
	l.truncate(int(index - l.base.index - 1))
	l.entries = append(l.entries, s)
	for l.cachedBytes += s.bytes; l.cachedBytes > cachedBytesMax && l.cached < len(l.entries)-1; l.cached++ {
		l.cachedBytes -= l.entries[l.cached].bytes
		l.entries[l.cached].entry = nil
	}
}

// truncate drops all entries but the first n. The caller holds mu.
func (l *diskLog) truncate(n int) {
	for i := max(n, l.cached); i < len(l.entries); i++ {
		l.cachedBytes -= l.entries[i].bytes
	}
	clear(l.entries[n:])
	l.entries = l.entries[:n]
	l.cached = min(l.cached, n)
}

// beginAfter makes the log begin after p. If p is in the log, the entries after p stay.
// Otherwise the log becomes empty. The caller holds mu.
func (l *diskLog) beginAfter(p place) {
	if p.index < l.base.index {
		return // openLog has read an outdated record: the log already begins after a higher index
	}
	if t, ok := l.term(p.index); !ok || t != p.term && t != 0 {
		l.truncate(0)
		l.base = p
		return
	}
	gone := int(p.index - l.base.index)
	for i := l.cached; i < gone; i++ {
		l.cachedBytes -= l.entries[i].bytes
	}
	l.entries = append([]slot(nil), l.entries[gone:]...)
	l.cached, l.base = max(l.cached-gone, 0), p
}

// last returns the last index. The caller holds mu.
func (l *diskLog) last() uint64 { return l.base.index + uint64(len(l.entries)) }

// term returns an entry's term. The caller holds mu.
func (l *diskLog) term(index uint64) (uint64, bool) {
	switch {
	case index == l.base.index:
		return l.base.term, true
	case index < l.base.index || index > l.last():
		return 0, false
	}
	return l.entries[index-l.base.index-1].term, true
}

// compact makes the log begin after index, and removes files that are no longer needed.
func (l *diskLog) compact(index uint64) error {
	l.mu.Lock()
	term, ok := l.term(index)
	l.mu.Unlock()
	if !ok || index <= l.base.index {
		return nil
	}
	l.begin()
	l.put(recordCompact, place{index, term}, nil)
	if err := l.flush(l.hard); err != nil {
		return err
	}
	return l.removeFiles()
}

// removeFiles deletes the files that are older than the file with the first entry. Nothing in
// them is needed: the index at which the log begins is also recorded in a file that stays.
func (l *diskLog) removeFiles() error {
	l.mu.Lock()
	oldest := l.segments[len(l.segments)-1]
	if len(l.entries) > 0 {
		oldest = l.entries[0].in
	}
	n := 0
	for l.segments[n] != oldest {
		n++
	}
	gone := l.segments[:n]
	l.segments = append([]*segment(nil), l.segments[n:]...)
	l.mu.Unlock()
	for _, s := range gone {
		// Delete the files one by one, so that a crash leaves no gap.
		if err := errors.Join(s.Close(), l.fs.Remove(s.path), l.fs.SyncDir(l.dir)); err != nil {
			return err
		}
	}
	return nil
}

func (l *diskLog) close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var errs []error
	for _, s := range l.segments {
		errs = append(errs, s.Close())
	}
	return errors.Join(errs...)
}

// bounds returns the first readable index and the last one.
func (l *diskLog) bounds() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.base.index + 1, l.last()
}

// FirstIndex implements raft.Storage.
func (l *diskLog) FirstIndex() (uint64, error) { first, _ := l.bounds(); return first, nil }

// LastIndex implements raft.Storage.
func (l *diskLog) LastIndex() (uint64, error) { _, last := l.bounds(); return last, nil }

// Term implements raft.Storage.
func (l *diskLog) Term(index uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t, ok := l.term(index); ok {
		return t, nil
	}
	if index < l.base.index {
		return 0, raft.ErrCompacted
	}
	return 0, raft.ErrUnavailable
}

// Entries implements raft.Storage. It returns entries from low to high-1, up to maxBytes in
// total, but at least one.
func (l *diskLog) Entries(low, high, maxBytes uint64) ([]*pb.Entry, error) {
	l.mu.Lock()
	switch {
	case low <= l.base.index:
		l.mu.Unlock()
		return nil, raft.ErrCompacted
	case high > l.last()+1:
		l.mu.Unlock()
		return nil, raft.ErrUnavailable
	}
	var found []slot
	var bytes uint64
	for _, s := range l.entries[low-l.base.index-1 : high-l.base.index-1] {
		if bytes += uint64(s.bytes); len(found) > 0 && bytes > maxBytes {
			break
		}
		found = append(found, s)
	}
	l.mu.Unlock()
	out := make([]*pb.Entry, len(found))
	for i, s := range found {
		if out[i] = s.entry; out[i] != nil {
			continue
		}
		var err error
		if out[i], err = s.read(); err != nil {
			if first, _ := l.bounds(); low < first {
				return nil, raft.ErrCompacted // the entry was deleted meanwhile, with its file
			}
			return nil, fmt.Errorf("read the entry at position %d: %w", low+uint64(i), err)
		}
	}
	return out, nil
}

func (s *slot) read() (*pb.Entry, error) {
	r := make([]byte, s.bytes)
	if _, err := s.in.ReadAt(r, s.at); err != nil {
		return nil, err
	}
	if crc32.Checksum(r, castagnoli) != s.sum {
		return nil, fmt.Errorf("%s is damaged", s.in.path)
	}
	return entryOf(r), nil
}
