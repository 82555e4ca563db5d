package sharedlog

import (
	"cmp"
	"fmt"

	"github.com/diarchy/diarchy/storage"
)

// CheckFiles takes the log out of use until Close if one of its files was deleted, replaced or unmounted. A checkpoint then
// stores the log's writes in the journals' own files, from their memory. CheckFiles syncs nothing, and delays no write.
func (l *Log) CheckFiles() {
	l.mu.Lock()
	if l.session == 0 || l.isClosed || l.isGone {
		l.mu.Unlock()
		return
	}
	frames, head := l.files.frames, l.files.head.Raw
	l.mu.Unlock()
	err := cmp.Or(storage.CheckName(frames, logPath(l.cfg.Dir)), storage.CheckName(head, headPath(l.cfg.Dir)))
	if err == nil {
		return
	}
	l.mu.Lock()
	l.isGone = true
	l.mu.Unlock()
	l.fail(fmt.Errorf("%w; the node makes a new one when it restarts", err))
}

// IsLogGone reports whether CheckFiles has taken the log out of use. The journal should then remove its stored ID.
// Any goroutine may call it.
func (w *Writer) IsLogGone() bool {
	w.log.mu.Lock()
	defer w.log.mu.Unlock()
	return w.log.isGone
}

// hasOwnHead is false if the head was deleted or replaced. Files with the log's names may then be those of a copy of the
// data directory, whose journals need them.
func (f *files) hasOwnHead() bool { return storage.CheckName(f.head.Raw, headPath(f.dir)) == nil }
