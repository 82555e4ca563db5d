package journal

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/storage"
)

// The files of trimmed segments become new segments. Otherwise each new segment must be
// filled with zeros, and the disk would write every byte of the log twice. The old records
// in such a file cannot be mistaken for new ones: a record's checksum includes its position in the
// log, and the file now has another position.

// oldFile is a segment file that is no longer part of the log.
type oldFile struct {
	name string
	size uint64
}

// keepOldFiles is how long old files are kept while no segment is needed.
const keepOldFiles = time.Minute

// takeOldFile takes the largest old file, unless it is too small to be useful. j.mu is held.
func (j *Journal) takeOldFile(size, least uint64) (f oldFile, ok bool) {
	n := len(j.oldFiles)
	if n == 0 || j.oldFiles[n-1].size < max(least, size/4) {
		return f, false
	}
	f = j.oldFiles[n-1]
	j.oldFiles = j.oldFiles[:n-1]
	return f, true
}

// hasOversizedFile reports whether a log that has become quiet would reuse a large file of a busier time. It gets the
// size of the next segment. j.mu is held.
func (j *Journal) hasOversizedFile(size uint64) bool {
	n := len(j.oldFiles)
	return n > 0 && j.grownSize.Load() <= quietSegmentBytes && j.oldFiles[n-1].size >= 2*max(size, quietSegmentBytes)
}

// keepOldFile adds a file. j.mu is held.
func (j *Journal) keepOldFile(f oldFile) {
	at, _ := slices.BinarySearchFunc(j.oldFiles, f, func(a, b oldFile) int { return cmp.Compare(a.size, b.size) })
	j.oldFiles = slices.Insert(j.oldFiles, at, f)
}

// limitOldFiles removes the smallest old files, until the others have at most the given size
// together. It returns whether it has removed any.
func (j *Journal) limitOldFiles(bytes uint64) bool {
	j.mu.Lock()
	n := len(j.oldFiles)
	for n > 0 && j.oldFiles[n-1].size <= bytes {
		n--
		bytes -= j.oldFiles[n].size
	}
	var names []string
	for _, f := range j.oldFiles[:n] {
		names = append(names, f.name)
	}
	j.oldFiles = slices.Clone(j.oldFiles[n:])
	j.mu.Unlock()
	if err := j.c.removeAll(names); err != nil {
		j.c.Logger.Warn("journal: cannot remove an old segment", "err", err)
	}
	return n > 0
}

// opened holds the open journals of this process. They usually share a disk, so MakeRoom removes
// the old files of all of them.
var opened struct {
	sync.Mutex
	journals map[*Journal]bool
}

func (j *Journal) register(open bool) {
	opened.Lock()
	defer opened.Unlock()
	if !open {
		delete(opened.journals, j)
		return
	}
	if opened.journals == nil {
		opened.journals = map[*Journal]bool{}
	}
	opened.journals[j] = true
}

// MakeRoom removes the old files that journals keep for reuse. It does so for all open journals of
// this process that use the same Config.FS as j. It returns whether there were any such files. Call
// it if the disk has no room for a file that does not belong to a journal: the next attempt may then
// succeed. For their own files, journals call MakeRoom themselves.
func (j *Journal) MakeRoom() bool {
	var same []*Journal
	opened.Lock()
	for other := range opened.journals {
		if other.c.FS == j.c.FS {
			same = append(same, other)
		}
	}
	opened.Unlock()
	removed := false
	for _, other := range same {
		removed = other.limitOldFiles(0) || removed
	}
	return removed
}

// makeRoomIfFull calls MakeRoom if the error says that the disk is full.
func (j *Journal) makeRoomIfFull(err error) bool { return storage.IsFull(err) && j.MakeRoom() }
