package sharedlog

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/optional"
	"github.com/diarchy/diarchy/storage/internal/twin"
)

// ID names a writer. No two writers have the same, on any node. The zero value names none.
type ID struct{ Session, Writer uint64 }

// Write is bytes at a position in a writer's own files.
type Write struct {
	Pos  uint64
	Data []byte
}

// Backlog has the writes that the files of closed journals may lack. It never changes. A nil Backlog knows no writer.
type Backlog struct {
	session uint64
	writes  map[uint64][]Write // by writer, oldest first
	isWhole bool               // the session is over, so a writer without writes is known too
	dropped []uint64           // as in head
	damage  error
}

// Of returns a writer's writes, oldest first. Its files may already have some of them. If known is false, the backlog
// says nothing about this writer.
func (b *Backlog) Of(id ID) (writes []Write, known bool) {
	if b == nil || id.Session == 0 || id.Session != b.session || slices.Contains(b.dropped, id.Writer) {
		return nil, false
	}
	writes, known = b.writes[id.Writer]
	return writes, known || b.isWhole
}

// Damage returns nil if no write is missing. Otherwise any writer may have lost some.
func (b *Backlog) Damage() error {
	if b == nil {
		return nil
	}
	return b.damage
}

// Read returns the backlog that a node has left in its directory, or nil if there is none. It changes nothing. While
// the node runs, it may report damage that does not exist.
func Read(fsys storage.Files, dir string) (*Backlog, error) {
	f, err := fsys.OpenFile(headPath(dir), os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("read the shared log: %w", err)
	}
	defer f.Close()
	copies, newest := twin.Read(f, headLayout)
	if newest < 0 {
		err := errors.Join(copies[0].Err, copies[1].Err)
		if errors.Is(err, twin.ErrUnreadable) {
			return nil, unreadable(dir, fmt.Errorf("%s: %w", headPath(dir), err))
		}
		return &Backlog{isWhole: true, damage: fmt.Errorf("both copies in %s are damaged", headPath(dir))}, nil
	}
	h, ok := decodeHead(copies[newest].Payload)
	if !ok {
		return nil, fmt.Errorf("%s has an unknown format: use the release that wrote it", headPath(dir))
	}
	content, damage, err := readFile(fsys, logPath(dir), h.size)
	if err != nil {
		return nil, unreadable(dir, err)
	}
	b := parse(h, content)
	b.damage = cmp.Or(damage, b.damage)
	return b, nil
}

// unreadable is the error for a failure of the disk that may pass. To call it damage would give up the only copy.
func unreadable(dir string, err error) error {
	return fmt.Errorf("read the shared log: %w; repair the disk; if that is impossible, remove %s, "+
		"and the replicas will fetch their newest entries from other nodes", err, headPath(dir))
}

// readFile returns the log's file, with zeros for what is missing, and for one unreadable block.
func readFile(fsys storage.Files, name string, size uint64) (content []byte, damage, err error) {
	f, err := fsys.OpenFile(name, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is missing", name), nil
	} else if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	optional.BypassCache(f)
	content = make([]byte, size)
	if _, err := f.ReadAt(content, 0); err == nil {
		return content, nil, nil
	}
	hasBadBlock := false
	for off := uint64(0); off < size; off += block {
		b := content[off : off+block]
		if _, err := f.ReadAt(b, int64(off)); errors.Is(err, io.EOF) {
			clear(content[off:])
			return content, fmt.Errorf("%s has been cut short", name), nil
		} else if err != nil && hasBadBlock {
			return nil, nil, err
		} else if err != nil {
			hasBadBlock = true
			clear(b)
		}
	}
	return content, nil, nil
}

// parse collects the writes from the log's start on. One frame is written at a time, so only the last can be torn. A
// frame is lost if a later one exists, or if the head says that it was durable.
func parse(h head, content []byte) *Backlog {
	b := &Backlog{session: h.session, writes: map[uint64][]Write{}, isWhole: true, dropped: h.dropped}
	end := h.start
	for _, f := range findFrames(h, content) {
		if f.previousEnd != end {
			b.damage = fmt.Errorf("the shared log has lost the frames from position %d to %d", end, f.previousEnd)
		}
		end = f.end
		for rest := f.records; len(rest) > 0; {
			writer, w, after, ok := cutRecord(rest)
			if !ok {
				b.damage = fmt.Errorf("the shared log has an invalid frame at position %d", f.pos)
				break
			}
			w.Data = bytes.Clone(w.Data) // so that the whole file is not kept in memory
			b.writes[writer], rest = append(b.writes[writer], w), after
		}
	}
	if end < h.durable {
		b.damage = fmt.Errorf("the shared log ends at position %d, but was durable up to %d", end, h.durable)
	}
	return b
}

// findFrames returns each frame from the log's start on that has an intact copy, in order.
func findFrames(h head, content []byte) (frames []storedFrame) {
	for off := 0; off < len(content); off += block {
		if f, ok := decodeFrame(content[off:], h.session); ok && f.pos >= h.start {
			frames = append(frames, f)
		}
	}
	slices.SortFunc(frames, func(a, b storedFrame) int { return cmp.Compare(a.pos, b.pos) })
	return slices.CompactFunc(frames, func(a, b storedFrame) bool { return a.pos == b.pos })
}
