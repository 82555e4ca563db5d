package journal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// A snapshot's file holds the payload, a checksum for each piece of the payload, the
// metadata ("envelope") and a trailer. The payload comes first, so that it can be
// written in one pass and offsets in the file are offsets in the payload.
const (
	pieceBytes   = 64 << 10   // each piece of the payload has a checksum
	trailerMagic = 0x31504a44 // "DJP1"
	trailerSize  = 32
	envelopeMax  = 1 << 20
	syncEvery    = 2 << 20 // bytes between two syncs of a large file
)

// snapWriter writes a snapshot's file under a temporary name.
type snapWriter struct {
	c      *Config
	f      File
	name   string
	size   uint64
	whole  *xxhash.Digest
	piece  *xxhash.Digest
	filled int // bytes in the present piece
	table  []uint64

	hasReplaced bool // the file has taken the name of an earlier snapshot at the same op
}

func (c *Config) newSnapWriter(name string) (*snapWriter, error) {
	f, err := c.FS.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return nil, err
	}
	return &snapWriter{c: c, f: f, name: name, whole: xxhash.New(), piece: xxhash.New()}, nil
}

func (w *snapWriter) write(b []byte) error {
	if _, err := w.f.WriteAt(b, int64(w.size)); err != nil {
		return err
	}
	w.size += uint64(len(b))
	_, _ = w.whole.Write(b)
	for len(b) > 0 {
		n := min(len(b), pieceBytes-w.filled)
		_, _ = w.piece.Write(b[:n])
		if w.filled += n; w.filled == pieceBytes {
			w.endPiece()
		}
		b = b[n:]
	}
	return nil
}

func (w *snapWriter) endPiece() {
	w.table = append(w.table, w.piece.Sum64())
	w.piece.Reset()
	w.filled = 0
}

// sum is the checksum of the payload so far.
func (w *snapWriter) sum() vsr.Checksum { return payloadSum(w.whole) }

// payloadSum equals vsr.BodySum of the payload.
func payloadSum(whole *xxhash.Digest) vsr.Checksum { return max(vsr.Checksum(whole.Sum64()), 1) }

// seal writes the rest of the file after the payload, and syncs it. The caller renames
// it.
func (w *snapWriter) seal(s *vsr.Snapshot, seed uint64) error {
	if w.filled > 0 {
		w.endPiece()
	}
	b := make([]byte, 0, 8*len(w.table)+1024)
	for _, sum := range w.table {
		b = le.AppendUint64(b, sum)
	}
	envelope := len(b)
	b = vsrwire.AppendSnapshot(b, s)
	envelope = len(b) - envelope
	b = le.AppendUint32(b, trailerMagic)
	b = le.AppendUint32(b, Version)
	b = le.AppendUint64(b, w.size)
	b = le.AppendUint32(b, pieceBytes)
	b = le.AppendUint32(b, uint32(envelope))
	b = le.AppendUint64(b, seededSum(seed, b))
	if _, err := w.f.WriteAt(b, int64(w.size)); err != nil {
		return err
	}
	return w.f.Sync()
}

// discard closes and removes the file. A file that has replaced a snapshot stays, because the log may be
// trimmed up to it.
func (w *snapWriter) discard() error {
	if w.hasReplaced {
		return w.f.Close()
	}
	return errors.Join(w.f.Close(), w.c.FS.Remove(w.name))
}

// snapshotFile is an open file of a complete snapshot.
type snapshotFile struct {
	op    vsr.Op
	meta  vsr.Snapshot
	name  string
	f     File
	table []byte

	// Guarded by Journal.mu.
	lost    bool // found damaged
	removed bool // removed, or replaced by a file of the same name
}

// obsoleteFile is a snapshot's file that the janitor, a goroutine of the journal, will remove.
type obsoleteFile struct {
	name string
	f    File // nil: not open
}

func (d *obsoleteFile) close() {
	if d.f != nil {
		_ = d.f.Close()
	}
}

// openStored opens a snapshot's file and verifies everything except the payload.
func (c *Config) openStored(name string, op vsr.Op, seed uint64) (*snapshotFile, error) {
	f, err := c.FS.OpenFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	s := &snapshotFile{op: op, name: name, f: f}
	if err := s.readEnds(seed); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return s, nil
}

func (s *snapshotFile) readEnds(seed uint64) error {
	size, err := s.f.Size()
	if err != nil {
		return err
	}
	damaged := func(why string) error { return fmt.Errorf("%s: %s: %w", filepath.Base(s.name), why, ErrDamaged) }
	if size < trailerSize {
		return damaged("it is too short")
	}
	var t [trailerSize]byte
	if err := readFull(s.f, t[:], size-trailerSize); err != nil {
		return err
	}
	payload, envelope := le.Uint64(t[8:]), uint64(le.Uint32(t[20:]))
	if le.Uint32(t[:]) != trailerMagic || le.Uint32(t[4:]) != Version || le.Uint32(t[16:]) != pieceBytes ||
		payload > uint64(size) || envelope > envelopeMax || payload+8*pieces(payload)+envelope+trailerSize != uint64(size) {
		return damaged("its trailer is invalid")
	}
	b := make([]byte, uint64(size)-payload)
	if err := readFull(s.f, b, int64(payload)); err != nil {
		return err
	}
	if end := len(b) - 8; seededSum(seed, b[:end]) != le.Uint64(b[end:]) {
		return damaged("the checksum of its metadata does not match")
	}
	s.table = b[:8*pieces(payload)]
	meta, rest, err := vsrwire.DecodeSnapshot(b[len(s.table) : len(b)-trailerSize])
	if err != nil || len(rest) > 0 || meta.Size != payload || meta.Header.Op != s.op {
		return damaged("its metadata is invalid")
	}
	s.meta = *meta
	return nil
}

// readFull fills b. A file that ends too early is damaged.
func readFull(f io.ReaderAt, b []byte, off int64) error {
	n, err := f.ReadAt(b, off)
	switch {
	case n == len(b):
		return nil
	case errors.Is(err, os.ErrClosed):
		return err
	}
	return fmt.Errorf("%w: %w", err, ErrDamaged)
}

func pieces(size uint64) uint64 { return (size + pieceBytes - 1) / pieceBytes }

// piece reads piece i of the payload into b, which must have room for the piece, and
// verifies the checksum.
func (s *snapshotFile) piece(f io.ReaderAt, i uint64, b []byte) ([]byte, error) {
	b = b[:min(pieceBytes, s.meta.Size-i*pieceBytes)]
	if err := readFull(f, b, int64(i*pieceBytes)); err != nil {
		return nil, err
	}
	if xxhash.Sum64(b) != le.Uint64(s.table[8*i:]) {
		return nil, fmt.Errorf("%s: the checksum of piece %d does not match: %w", filepath.Base(s.name), i, ErrDamaged)
	}
	return b, nil
}

// verify reads and verifies the whole payload. After each piece it calls throttle, if
// given, with the number of bytes read.
func (s *snapshotFile) verify(throttle func(read int) error) error {
	buf := make([]byte, pieceBytes)
	whole := xxhash.New()
	for i := range pieces(s.meta.Size) {
		b, err := s.piece(s.f, i, buf)
		if err != nil {
			return err
		}
		_, _ = whole.Write(b)
		if throttle == nil {
			continue
		}
		if err := throttle(len(b)); err != nil {
			return err
		}
	}
	if payloadSum(whole) != s.meta.Sum {
		return fmt.Errorf("%s: the checksum of the payload does not match: %w", filepath.Base(s.name), ErrDamaged)
	}
	return nil
}
