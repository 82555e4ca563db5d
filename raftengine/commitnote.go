package raftengine

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/storage"
)

// commitNote remembers the last committed entry, so that the replica notices a leader that lacks
// it (admit.go). raft itself forgets at each start what was committed.
//
// The note is a small file that is written shortly after a commit, and never synced. A note that is
// old, damaged or missing only lets the replica notice less. A note of another incarnation does not
// count, because an operator's recovery may give up committed entries.
type commitNote struct {
	fs          storage.FS
	path        string
	incarnation uint32
	log         *slog.Logger

	writing sync.Mutex // held while the file is written; guards "written"
	written entryID

	mu     sync.Mutex
	newest entryID
	timer  *time.Timer // not nil while a write is due
	closed bool
}

const (
	commitNoteFile  = "log-committed"
	commitNoteBytes = 28 // term, index, incarnation, checksum
	commitNoteEvery = 250 * time.Millisecond
)

func newCommitNote(dir directory, incarnation uint32, log *slog.Logger) *commitNote {
	return &commitNote{fs: dir.fs, path: dir.at(commitNoteFile), incarnation: incarnation, log: log}
}

func (n *commitNote) encode(at entryID) []byte {
	b := binary.LittleEndian.AppendUint64(nil, at.Term)
	b = binary.LittleEndian.AppendUint64(b, at.Index)
	b = binary.LittleEndian.AppendUint32(b, n.incarnation)
	return binary.LittleEndian.AppendUint64(b, xxhash.Sum64(b))
}

// load reads the file. It ignores an entry that the replica no longer has, for example because its
// log was damaged and truncated.
func (n *commitNote) load(termAt func(index uint64) uint64) {
	b, _ := storage.ReadFile(n.fs, n.path)
	if len(b) < commitNoteBytes {
		return
	}
	at := entryID{Term: binary.LittleEndian.Uint64(b), Index: binary.LittleEndian.Uint64(b[8:])}
	if string(b[:commitNoteBytes]) != string(n.encode(at)) || termAt(at.Index) != at.Term {
		return
	}
	n.writing.Lock()
	n.written = at
	n.writing.Unlock()
	n.advance(at)
}

// last returns the last entry that is known to be committed.
func (n *commitNote) last() entryID {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.newest
}

// advance is called when an entry is committed, and durable on this replica. It does not block.
func (n *commitNote) advance(to entryID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if to.Index <= n.newest.Index || n.closed {
		return
	}
	n.newest = to
	if n.timer == nil {
		n.timer = time.AfterFunc(commitNoteEvery, n.write)
	}
}

// write writes the newest entry. The next write is scheduled only afterwards, so that writes do
// not pile up while the disk hangs.
func (n *commitNote) write() {
	n.writing.Lock()
	defer n.writing.Unlock()
	if at := n.last(); at != n.written {
		n.written = at
		f, err := n.fs.OpenFile(n.path, os.O_WRONLY|os.O_CREATE)
		if err == nil {
			_, err = f.WriteAt(n.encode(at), 0)
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			n.log.Debug("could not note the last committed entry", "err", err)
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.newest != n.written {
		n.timer.Reset(commitNoteEvery)
	} else if n.timer != nil {
		n.timer.Stop()
		n.timer = nil
	}
}

// close writes the file for the last time.
func (n *commitNote) close() {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	n.write()
}
