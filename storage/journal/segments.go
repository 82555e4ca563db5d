package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/optional"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// segment is a file of the log. Its name is its position in the log.
type segment struct {
	f        File
	base     uint64
	size     uint64
	headerOK bool // the header matches the file's name and size
	trimmed  atomic.Bool
	deferred deferred

	// What the opening has found.
	lostBytes  uint64   // by how much the file is shorter than its header says
	unreadable []uint64 // positions of blocks

	unwritten uint64 // how many bytes at the end still need zeros (fill.go); guarded by Journal.filling

	// Guarded by Journal.mu.
	firstSeq uint64 // number of its first record
	top      vsr.Op // the highest op in it
	// damaged is set at trimming if the segment has unreadable records. Its file is not reused,
	// because the disk may be broken there.
	damaged bool
}

func (g *segment) end() uint64 { return g.base + g.size }

// segmentSize is the size of the largest segments.
func (c *Config) segmentSize() uint64 { return c.fitRecord(c.SegmentBytes) }

// fitRecord raises a size so that the largest record fits.
func (c *Config) fitRecord(n int64) uint64 {
	largest := max(uint64(c.BatchBytesMax), uint64(memberBytesMax))
	return roundUp(max(uint64(n), 3*block+recordSize(int(largest))), block)
}

// quietSegmentBytes is the size beyond which only a busy or a long log makes its segments grow. A log takes up to four
// segments more than its entries need: a part of the first and of the last, and those that are prepared.
const quietSegmentBytes = 4 << 20

// sizeForRate returns the least size of the next segment, if one was filled in so much time and so many writes.
func sizeForRate(filled uint64, took time.Duration, writes uint64) uint64 {
	size := 2 * filled
	for ; took >= segmentTimeMin; took /= 2 {
		size /= 2
	}
	if 2*block*writes >= filled { // among so many syncs, those for a new segment do not matter
		size = min(size, quietSegmentBytes)
	}
	return size / block * block
}

// sizeAfter returns the size of the next segment, from the size of the present log and
// the size of the next write. Segments grow with the log, so that a group with little
// data uses little disk space. If large is true, the largest record fits.
func (c *Config) sizeAfter(kept, write uint64, large bool) uint64 {
	size, top := c.fitRecord(c.SegmentFirst), c.segmentSize()
	if !large {
		size = roundUp(max(uint64(c.SegmentFirst), 4*block, write+2*block), block)
	}
	for size < quietSegmentBytes && size <= kept/2 {
		size = min(2*size, quietSegmentBytes)
	}
	for size < top && size <= kept/32 { // each file takes a descriptor
		size *= 2
	}
	return min(size, top)
}

// fitDisk lowers the size of a new segment to an eighth of the disk's free space, but not below the
// given least size. So a disk fills in small steps, and its node can refuse writes in time.
func (c *Config) fitDisk(size, least uint64) uint64 {
	if disk, ok := c.FS.(storage.FS); ok {
		if free, _, known := disk.Free(c.Dir); known {
			return min(size, max(least, free/8/block*block))
		}
	}
	return size
}

// memberBytesMax is the largest body of a membership change. Tests lower it to have
// small segments.
var memberBytesMax = 288 << 10

// readyMax is the highest number of segments that are prepared ahead. If there must be room for
// the largest batches, segments that are too small for such a batch do not count.
const readyMax = 8

// enoughReady reports whether the prepared segments have room for Config.ReservedBatches small batches,
// or as many of the largest ones if "large" is true.
func (c *Config) enoughReady(ready []*segment, large bool) bool {
	if c.Plain {
		return len(ready) > 0
	}
	batch, least := uint64(c.SmallBatch), uint64(0)
	if large {
		batch, least = uint64(c.BatchBytesMax), c.fitRecord(0)
	}
	count, bytes := 0, uint64(0)
	for _, g := range ready {
		if g.size >= least {
			count++
			bytes += g.size
		}
	}
	return bytes > uint64(cmp.Or(c.ReservedBatches, c.PipelineMax))*batch || count >= readyMax
}

// openSegments opens the segments from the log's beginning on. It also returns the names
// of older and unfinished files, for reuse.
func (c *Config) openSegments(b *boot) (segs []*segment, old []oldFile, err error) {
	names, err := c.FS.ReadDir(filepath.Join(c.Dir, logDir))
	if err != nil {
		return nil, nil, fmt.Errorf("list the log: %w", err)
	}
	for _, n := range names {
		name := filepath.Join(c.Dir, logDir, n)
		base, ok := numberOf(n, segSuffix)
		switch {
		case strings.HasSuffix(n, tmpSuffix), ok && base < b.first:
			old = append(old, oldFile{name, c.fileSize(name)})
			continue
		case !ok:
			continue // not a file of the journal
		}
		g, err := c.openSegment(name, base)
		if err != nil {
			closeAll(segs)
			return nil, nil, fmt.Errorf("open a segment of the log: %w", err)
		}
		if len(segs) > 0 && !c.follows(segs[len(segs)-1], g, b) {
			_ = g.f.Close()
			continue
		}
		segs = append(segs, g)
	}
	slices.SortFunc(old, func(a, b oldFile) int { return cmp.Compare(a.size, b.size) })
	return segs, old, nil
}

// follows reports whether the next file belongs to the log, and fits g to it if so. The two overlap if one was put back after
// the log had continued without it. That is g if the log has continued in the next file.
func (c *Config) follows(g, next *segment, b *boot) bool {
	if g.end() > next.base && g.headerOK && !b.hasLostEndAt(next.base) && !c.hasValidWrite(next, b) {
		return false
	}
	if g.end() > next.base {
		g.size, g.headerOK = next.base-g.base, false
	}
	if g.end() == next.base { // the log has continued there, so it never used what a shortened file has lost
		g.lostBytes = 0
	}
	return true
}

// hasValidWrite reports whether a segment begins with a write that no cut has made void.
func (c *Config) hasValidWrite(g *segment, b *boot) bool {
	first, pos := make([]byte, block), g.base+block
	g.read(first, block)
	m, ok := decodeMark(first, pos, seedOf(c.Cluster, c.Group, c.Replica))
	return ok && !slices.ContainsFunc(b.cuts, func(x cut) bool { return x.pos <= pos && x.boot > m.boot })
}

// fileSize returns 0 if the file cannot be opened.
func (c *Config) fileSize(name string) uint64 {
	f, err := c.FS.OpenFile(name, os.O_RDONLY)
	if err != nil {
		return 0
	}
	defer f.Close()
	n, _ := f.Size()
	return uint64(max(n, 0)) / block * block // positions in the log must stay aligned
}

// openSegment opens a segment. It takes the size from the file, as the header may be
// damaged.
func (c *Config) openSegment(name string, base uint64) (*segment, error) {
	f, err := c.FS.OpenFile(name, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	size, err := f.Size()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	optional.BypassCache(f)
	g := &segment{f: f, base: base, size: uint64(size) / block * block}
	g.readHeader(c)
	return g, nil
}

// readHeader compares the first intact copy of the header with the file's name and size.
func (g *segment) readHeader(c *Config) {
	b := make([]byte, block)
	if _, err := g.f.ReadAt(b, 0); err != nil {
		return
	}
	for _, b := range [][]byte{b, b[headerCopy:]} {
		if h, whose, ok := decodeSegmentHeader(b); ok && c.owns(&whose) && h.base == g.base {
			g.headerOK, g.lostBytes = h.size == g.size, h.size-min(h.size, g.size)
			return
		}
	}
}

func closeAll(segs []*segment) {
	for _, g := range segs {
		_ = g.f.Close()
	}
}

// read fills buf from the file, beginning at the given offset. Unreadable blocks are filled with zeros. It returns
// their positions in the log.
func (g *segment) read(buf []byte, from uint64) (unreadable []uint64) {
	const piece = 1 << 20
	for off := 0; off < len(buf); off += piece {
		b := buf[off:min(off+piece, len(buf))]
		if n, err := g.f.ReadAt(b, int64(from)+int64(off)); err == nil {
			continue
		} else if errors.Is(err, io.EOF) {
			clear(b[n:])
			continue
		}
		for at := 0; at < len(b); at += block {
			small := b[at:min(at+block, len(b))]
			if n, err := g.f.ReadAt(small, int64(from)+int64(off+at)); err != nil {
				clear(small)
				if n == 0 || !errors.Is(err, io.EOF) {
					unreadable = append(unreadable, g.base+from+uint64(off+at))
				}
			}
		}
	}
	return unreadable
}

// makeSegment creates a segment. It reuses the old file, if one is given. The file and
// its name are durable when makeSegment returns.
func (c *Config) makeSegment(base, size uint64, old string) (*segment, error) {
	tmp := filepath.Join(c.Dir, logDir, fmt.Sprintf("%016x%s", base, tmpSuffix))
	f, unwritten, err := c.segmentFile(tmp, old, int64(size))
	if err != nil {
		return nil, err
	}
	optional.BypassCache(f)
	abandon := func(err error) (*segment, error) {
		return nil, errors.Join(err, f.Close(), c.FS.Remove(tmp))
	}
	if _, err := f.WriteAt(segmentBlock(&segmentHeader{base: base, size: size}, c), 0); err != nil {
		return abandon(err)
	}
	if err := f.Sync(); err != nil {
		return abandon(err)
	}
	if err := c.FS.Rename(tmp, segmentName(c.Dir, base)); err != nil {
		return abandon(err)
	}
	if err := c.FS.SyncDir(filepath.Dir(tmp)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	g := &segment{f: f, base: base, size: size, headerOK: true}
	if unwritten && size >= fillFrom {
		g.unwritten = size - block
	}
	return g, nil
}

// segmentFile returns a file of this size under a temporary name. The result "unwritten" is true
// if the file's disk space is allocated, but no zeros have been written to it yet.
func (c *Config) segmentFile(tmp, old string, size int64) (f File, unwritten bool, err error) {
	if old != "" {
		if f, ok := c.reuse(tmp, old, size); ok {
			return f, false, nil
		}
	}
	if f, err = c.FS.OpenFile(tmp, os.O_RDWR|os.O_CREATE|os.O_TRUNC); err != nil {
		return nil, false, err
	}
	if unwritten, err = optional.Reserve(f, size); err != nil {
		return nil, false, errors.Join(err, f.Close(), c.FS.Remove(tmp))
	}
	return f, unwritten, nil
}

func (c *Config) reuse(tmp, old string, size int64) (File, bool) {
	if c.FS.Rename(old, tmp) != nil {
		return nil, false
	}
	f, err := c.FS.OpenFile(tmp, os.O_RDWR)
	if err != nil {
		return nil, false
	}
	if n, err := f.Size(); err != nil || n != size || c.FS.SyncDir(filepath.Dir(tmp)) != nil {
		_ = f.Close()
		return nil, false
	}
	return f, true
}

// removeAll removes files. It ignores files that do not exist.
func (c *Config) removeAll(names []string) error {
	var first error
	for _, n := range names {
		if err := c.FS.Remove(n); err != nil && !errors.Is(err, fs.ErrNotExist) && first == nil {
			first = err
		}
	}
	return first
}
