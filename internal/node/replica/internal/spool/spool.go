// Package spool keeps the entries that a replica has applied, until the continuous backup has them. Under load the
// engine's own log is too short for that.
//
// It is a cache, and never a reason to wait: Add only copies to memory, and whatever does not fit, or cannot be
// read back, is forgotten. The reader then turns to the engine's log. Nothing is synced, or survives a restart.
package spool

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A File has one segment. Remove may be called during ReadAt.
type File interface {
	io.Writer
	io.ReaderAt
	Remove()
}

// Limits bound a spool.
type Limits struct {
	// SegmentBytes is the size at which entries move from memory to a file.
	SegmentBytes int
	// Bytes is the size of all files. Beyond it, the oldest are removed.
	Bytes int
}

// spillsMax limits the segments that wait in memory for a slow disk.
const spillsMax = 8

// A Spool is safe for concurrent use, but only one goroutine may read.
//
// Invariants:
//   - The segments are in the order of their positions, and "open" is the last. There may be holes between them.
//   - A segment has all entries in (after, end], or none if it is lost.
//   - Bytes that were appended to a segment's data never change.
type Spool struct {
	limits Limits
	create func() (File, error)
	grown  chan struct{}

	mu      sync.Mutex
	sealed  []*segment
	open    segment
	bytes   int // of the sealed segments
	spills  int
	spare   []byte
	dropped engine.Position
	closed  bool
}

// A segment's entries are encoded as: uvarint position, 1 byte kind, uvarint length, data.
type segment struct {
	after engine.Position
	end   service.LogPoint
	data  []byte // nil once it is in the file
	lent  bool   // a reader may have the data, so its memory is not used again

	size    int
	file    File
	sum     uint32
	removed bool
}

// New returns a spool that begins at a point.
func New(at service.LogPoint, limits Limits, create func() (File, error)) *Spool {
	return &Spool{limits: limits, create: create, grown: make(chan struct{}, 1), open: segment{after: at.Position, end: at}}
}

// Grown gets a signal for each segment that is full.
func (s *Spool) Grown() <-chan struct{} { return s.grown }

// Add takes all entries in (after, end]. It ignores others, and those that it has had.
func (s *Spool) Add(after engine.Position, entries []engine.Entry, end service.LogPoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || end.Position <= s.open.end.Position {
		return
	}
	if after > s.open.end.Position { // a snapshot has taken the place of entries
		s.seal()
		s.open.after = max(after, s.dropped)
	}
	had, b := max(after, s.open.end.Position, s.dropped), s.open.data
	for i := range entries {
		if e := &entries[i]; had < e.Position && e.Position <= end.Position {
			b = codec.AppendBytes(append(binary.AppendUvarint(b, uint64(e.Position)), byte(e.Kind)), e.Data)
		}
	}
	if s.open.data, s.open.end = b, end; len(b) >= s.limits.SegmentBytes {
		s.seal()
		notify.Poke(s.grown)
	}
}

// seal begins a new segment. The caller holds mu.
func (s *Spool) seal() {
	if len(s.open.data) == 0 {
		return
	}
	full := new(s.open)
	s.open, s.spare = segment{after: full.end.Position, end: full.end, data: s.spare}, nil
	if s.spills == spillsMax {
		return
	}
	full.size = len(full.data)
	s.sealed, s.bytes, s.spills = append(s.sealed, full), s.bytes+full.size, s.spills+1
	go s.spill(full, full.data)
}

// spill moves a segment to a file, and keeps the spool within its limit.
func (s *Spool) spill(g *segment, data []byte) {
	file, err := s.create()
	if err == nil {
		_, err = file.Write(data)
	} else {
		file = nil
	}
	sum := crc32.ChecksumIEEE(data)

	s.mu.Lock()
	useless := s.takeWhile(func(*segment) bool { return s.bytes > s.limits.Bytes })
	if err == nil && !g.removed {
		g.file, g.sum = file, sum
	} else if file != nil {
		useless = append(useless, file)
	}
	if g.data, s.spills = nil, s.spills-1; !g.lent && !g.removed {
		s.spare = data[:0]
	}
	s.mu.Unlock()
	remove(useless)
}

// takeWhile takes the oldest segments out, and returns their files. The caller holds mu.
func (s *Spool) takeWhile(goes func(*segment) bool) (files []File) {
	for len(s.sealed) > 0 && goes(s.sealed[0]) {
		g := s.sealed[0]
		s.sealed, s.bytes, g.removed = slices.Delete(s.sealed, 0, 1), s.bytes-g.size, true
		if g.file != nil {
			files = append(files, g.file)
		}
	}
	return files
}

func remove(files []File) {
	for _, f := range files {
		f.Remove()
	}
}

// Drop forgets the entries up to a position.
func (s *Spool) Drop(through engine.Position) {
	s.mu.Lock()
	s.dropped = max(s.dropped, through)
	files := s.takeWhile(func(g *segment) bool { return g.end.Position <= through })
	if o := &s.open; through > o.after {
		d := codec.Decoder{Rest: o.data}
		for o.after = through; len(d.Rest) > 0 && readEntry(&d).Position <= through; {
			o.data = d.Rest
		}
		if len(o.data) == 0 && len(s.sealed) == 0 { // an idle group keeps no memory
			o.data, s.spare = nil, nil
		}
	}
	s.mu.Unlock()
	remove(files)
}

func readEntry(d *codec.Decoder) engine.Entry {
	return engine.Entry{Position: engine.Position(d.Uvarint()), Kind: engine.Kind(d.Byte()), Data: d.Bytes()}
}

// A Backlog is what follows a position.
type Backlog struct {
	// Any is false if the spool knows that no entry follows, up to End.
	Any bool
	// Bytes is about the size of the entries up to End that the spool has.
	Bytes int
	End   service.LogPoint
}

// Backlog describes what follows a position, up to the end of the first segment that reaches a size.
func (s *Spool) Backlog(after engine.Position, enough int) (b Backlog) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.sealed {
		if g.end.Position <= after {
			continue
		}
		if b = (Backlog{true, b.Bytes + g.size, g.end}); b.Bytes >= enough {
			return b
		}
	}
	b.Bytes, b.End = b.Bytes+len(s.open.data), s.open.end
	b.Any = b.End.Position > after && (b.Bytes > 0 || s.open.after > after)
	return b
}

// A Run has all entries in (After, End].
type Run struct {
	After, End engine.Position
	data       []byte
	buffer     []byte // its own memory; the data may be a segment's
}

// Entries yields the entries. Each is valid until the next.
func (r Run) Entries(yield func(*engine.Entry) bool) {
	var e engine.Entry
	for d := (codec.Decoder{Rest: r.data}); len(d.Rest) > 0; {
		if e = readEntry(&d); !yield(&e) {
			return
		}
	}
}

// Read returns the first run that ends after a position, or else the last. It may begin after that position. The
// result may use the memory of the given run.
func (s *Spool) Read(after engine.Position, used Run) Run {
	s.mu.Lock()
	g := &s.open
	if i := slices.IndexFunc(s.sealed, func(g *segment) bool { return g.end.Position > after }); i >= 0 {
		g = s.sealed[i]
	}
	g.lent = true
	found, inFile := *g, g != &s.open && g.data == nil
	s.mu.Unlock()

	r := Run{After: found.after, End: found.end.Position, data: found.data}
	if inFile {
		r.buffer = slices.Grow(used.buffer[:0], found.size)[:found.size]
		if r.data = r.buffer; !found.readInto(r.data) {
			r.After, r.data = r.End, nil
		}
	}
	return r
}

func (g *segment) readInto(b []byte) bool {
	if g.file == nil {
		return false
	}
	n, _ := g.file.ReadAt(b, 0) // the count tells
	return n == len(b) && crc32.ChecksumIEEE(b) == g.sum
}

// Close forgets everything. A file that is being written is removed later.
func (s *Spool) Close() {
	s.mu.Lock()
	files := s.takeWhile(func(*segment) bool { return true })
	s.closed, s.spare, s.open = true, nil, segment{after: s.open.end.Position, end: s.open.end}
	s.mu.Unlock()
	remove(files)
}
