package sharedlog

import (
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// WriteBytesMax is the size of the largest write that the log takes. A larger write is worth a sync of its own, and
// would delay the others in its frame.
const WriteBytesMax = 64 << 10

// Writer is one journal's access to the log. One goroutine at a time may call its methods.
//
// Before its first Append, the journal must durably store the ID beside its files. While that ID is stored, the files
// are complete only with the [Backlog].
type Writer struct {
	log     *Log
	number  uint64
	due     chan struct{}
	flushed chan struct{} // tells the checkpoint that the writer has left Log.dirty

	second int64 // the last second in which it was counted as active; guarded by Log.mu
}

// NewWriter returns a writer. End it with Close or Abandon.
func (l *Log) NewWriter() *Writer {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastWriter++
	l.openWriters++
	return &Writer{log: l, number: l.lastWriter, due: make(chan struct{}, 1), flushed: make(chan struct{}, 1), second: -1}
}

// BeginWrite is called before each write of the journal. It returns the writer's ID if the journal should try Append,
// and the zero ID if it should sync its own file. It also reports whether this is the node's only active journal.
func (w *Writer) BeginWrite() (id ID, isAlone bool) {
	l := w.log
	second := int64(time.Since(l.opened) / time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.second != second {
		w.second = second
		l.activity.add(second)
	}
	active := l.activity.count()
	switch {
	case active < l.cfg.ActiveMin:
	case l.session == 0:
		notify.Poke(l.headWake) // begins a session
	case l.failure == nil:
		id = ID{l.session, w.number}
	}
	return id, active == 1
}

// activity counts the writers of the present second, and of the one before.
type activity struct {
	second            int64
	present, previous int
}

func (a *activity) add(second int64) {
	switch {
	case second == a.second+1:
		*a = activity{second: second, previous: a.present}
	case second > a.second:
		*a = activity{second: second}
	}
	a.present++
}

func (a *activity) count() int { return max(a.present, a.previous) }

// Append makes a write durable, together with those of other writers. If it returns false, the journal must store the
// same bytes at the same position in its own files, because the log may have the write all the same.
// In both cases the log keeps the write until Flushed.
func (w *Writer) Append(pos uint64, bufs [][]byte) (isDurable bool) {
	n := 0
	for _, b := range bufs {
		n += len(b)
	}
	l := w.log
	l.mu.Lock()
	f := l.next
	if n > WriteBytesMax || !l.hasRoom(len(f.bytes)+recordHeadSize+n) {
		l.mu.Unlock()
		return false
	}
	f.bytes = appendRecord(f.bytes, w.number, pos, bufs, n)
	f.writes++
	if _, isDirty := l.dirty[w]; !isDirty {
		l.dirty[w] = l.end
	}
	isFirst := f.writes == 1
	l.mu.Unlock()
	if isFirst {
		notify.Poke(l.frameWake)
	}
	<-f.done
	return f.isDurable
}

// Due receives a value when the journal should sync its deferred writes to its own files, and call Flushed.
func (w *Writer) Due() <-chan struct{} { return w.due }

// Flushed says that all appended writes are durable in the journal's own files.
func (w *Writer) Flushed() {
	l := w.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isDirty := l.dirty[w]; isDirty {
		delete(l.dirty, w)
		notify.Poke(w.flushed)
		notify.Poke(l.headWake) // the checkpoint may have given up waiting
	}
}

// Close ends a writer whose ID is not stored, or not any more.
func (w *Writer) Close() {
	w.Flushed()
	w.log.mu.Lock()
	defer w.log.mu.Unlock()
	w.log.openWriters--
}

// Abandon ends a writer whose journal has failed while its ID may be stored. The writes are those that its files may
// lack. They are in the log's Backlog from now on.
func (w *Writer) Abandon(writes []Write) {
	l := w.log
	l.mu.Lock()
	defer l.mu.Unlock()
	l.openWriters--
	oldest, isDirty := l.dirty[w]
	if !isDirty {
		oldest = noPosition
	}
	delete(l.dirty, w)
	l.abandoned[w.number] = abandoned{writes, oldest}
	notify.Poke(w.flushed)
	notify.Poke(l.checkpointWake)
}
