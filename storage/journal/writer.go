package journal

import (
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The writer is a goroutine that takes the whole queue, writes and syncs it in order,
// and reports what is durable. A caller that would only wait for the writer can write
// by itself instead, with the method Now.

// Append queues writes. They become durable in the order in which they were queued. The caller
// may reuse ws, but must not change the bodies and other values that the writes point to. After
// a failure, and after Close, Append drops the writes.
func (j *Journal) Append(ws []vsr.Write) {
	if len(ws) == 0 {
		return
	}
	bytes := costOf(ws)
	j.mu.Lock()
	if j.closing || j.failure != nil {
		j.mu.Unlock()
		return
	}
	if len(j.queue) == 0 {
		j.queuedAt = time.Since(j.start)
		if j.inFlight == 0 {
			j.oldest.Store(int64(j.queuedAt) + 1)
		}
	}
	j.queue = append(j.queue, ws...)
	for i := range ws {
		if ws[i].Kind == vsr.WriteHeal {
			j.heals = append(j.heals, j.healable())
		}
	}
	j.bytes.Add(int64(bytes))
	j.mu.Unlock()
	notify.Poke(j.writerWake)
}

// costOf is the memory that queued writes use, in bytes.
func costOf(ws []vsr.Write) (bytes int) {
	for i := range ws {
		bytes += 128 + len(ws[i].Entry.Body) + len(ws[i].Data)
	}
	return bytes
}

// Queued returns the size of the writes that are not durable yet, and when the oldest
// of them was queued; the zero time if there are none.
func (j *Journal) Queued() (bytes int, oldest time.Time) {
	if at := j.oldest.Load(); at != 0 {
		oldest = j.start.Add(time.Duration(at - 1))
	}
	return int(j.bytes.Load()), oldest
}

// write is the writer's goroutine.
func (j *Journal) write() {
	defer close(j.written)
	defer j.idle.Stop()
	defer j.staging.close(j)
	for {
		ws := j.takeQueue()
		if len(ws) == 0 {
			break
		}
		j.writeLock <- struct{}{}
		err := j.writeAll(ws)
		if err == nil {
			j.finishBatch()
		}
		<-j.writeLock
		if errors.Is(err, ErrClosed) {
			return // the journal closes while the disk is full, or another goroutine has failed
		} else if err != nil {
			j.fail(err)
			return
		}
	}
	j.writeLock <- struct{}{}
	defer func() { <-j.writeLock }()
	if err := j.writeMark(); err != nil {
		j.fail(err)
	}
}

// Now is like Append, but it writes in the caller's goroutine, which saves switching to
// the writer and back. The writes are durable when Now returns, and Config.Durable is
// not called for them. If other writes are queued or in progress, Now does nothing and
// returns false: use Append then.
func (j *Journal) Now(ws []vsr.Write) (done bool, err error) {
	select {
	case j.writeLock <- struct{}{}:
	default:
		return false, nil
	}
	defer func() { <-j.writeLock }()
	j.mu.Lock()
	busy := len(j.queue) > 0 || j.inFlight > 0 || j.closing || j.failure != nil
	j.mu.Unlock()
	if busy {
		return false, nil
	}
	for len(ws) > 0 {
		n, err := j.writeNext(ws)
		if err == nil && j.hasFailed() {
			err = ErrClosed
		}
		if err != nil {
			if !errors.Is(err, ErrClosed) {
				j.fail(err)
			}
			return true, err
		}
		ws = ws[n:]
	}
	j.startIdleTimer()
	return true, nil
}

// takeQueue waits for writes and takes them all. It returns none if the journal closes
// and the queue is empty. If no write arrives for a while, it writes a mark at the end of the
// log (see onIdle). A checkpoint of the shared log comes before the queue.
func (j *Journal) takeQueue() []vsr.Write {
	for {
		j.mu.Lock()
		ws, closing := j.queue, j.closing
		if len(ws) > 0 && j.failure == nil && len(j.sharing.due) == 0 {
			j.queue, j.writing = j.spare[:0], ws
			j.inFlight = len(ws)
			j.mu.Unlock()
			return ws
		}
		j.mu.Unlock()
		if closing && len(j.sharing.due) == 0 {
			return nil
		}
		var work func() error
		select {
		case <-j.writerWake:
			continue
		case <-j.idle.C:
			work = j.onIdle
		case <-j.sharing.due:
			work = j.sharing.checkpoint
		case <-j.sharing.unused.C:
			work = j.sharing.detachIfUnused
		}
		j.writeLock <- struct{}{}
		err := work()
		if err != nil {
			j.fail(err) // before the method Now can write again
		}
		<-j.writeLock
		if err != nil {
			return nil
		}
	}
}

// finishBatch recycles the memory of the writes that are done.
func (j *Journal) finishBatch() {
	j.startIdleTimer()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.spare = nil
	if cap(j.writing) <= queueReuseMax {
		clear(j.writing)
		j.spare = j.writing[:0]
	}
	j.writing = nil
}

// startIdleTimer makes the writer's goroutine call onIdle after Config.IdleAfter.
func (j *Journal) startIdleTimer() {
	if j.marked < j.logEnd && !j.idleSet {
		j.idleSet = true // later writes do not reset the timer: onIdle checks their time
		j.idle.Reset(j.sharing.idleAfter())
	}
	j.lastWriteAt = time.Since(j.start)
}

// onIdle writes a mark at the end of the log if nothing was written for Config.IdleAfter. The
// mark proves that the log was durable up to there. If there was a write in the meantime, onIdle
// sets the timer again.
func (j *Journal) onIdle() error {
	if left := j.lastWriteAt + j.sharing.idleAfter() - time.Since(j.start); left > 0 {
		j.idle.Reset(left)
		return nil
	}
	j.idleSet = false
	if j.sharing.isDirty {
		return nil // the shared log proves it, and its checkpoint writes the mark
	}
	return j.writeMark()
}

// queueReuseMax is the longest queue whose memory is recycled.
const queueReuseMax = 1 << 14

func (j *Journal) writeAll(ws []vsr.Write) error {
	for len(ws) > 0 {
		n, err := j.writeNext(ws)
		if err != nil {
			return err
		}
		if j.hasFailed() {
			return ErrClosed // another goroutine has failed: do not report these writes as durable
		}
		j.reportDurable(ws[:n])
		ws = ws[n:]
	}
	return nil
}

// writeNext does the first write, and as many of the following writes as can be
// combined with the first.
func (j *Journal) writeNext(ws []vsr.Write) (n int, err error) {
	if p := j.pendingCut.Load(); p != nil {
		if err := p.apply(j); err != nil {
			return 0, err
		}
	}
	w := &ws[0]
	switch w.Kind {
	case vsr.WriteEntry:
		return j.writeEntries(ws)
	case vsr.WriteRecord:
		return 1, j.replaceRecord(w)
	case vsr.WriteChunk:
		if err := j.sharing.flushDeferred(); err != nil {
			return 0, err
		}
		for n < len(ws) && ws[n].Kind == vsr.WriteChunk {
			if err := j.staging.chunk(j, &ws[n]); err != nil {
				return 0, err
			}
			n++
		}
		return n, nil
	case vsr.WriteSeal:
		if err := j.sharing.flushDeferred(); err != nil {
			return 0, err
		}
		return 1, j.staging.seal(j, w)
	case vsr.WriteTrim:
		j.trim(w)
		return 1, nil
	case vsr.WriteHeal:
		return 1, j.heal()
	}
	return 0, fmt.Errorf("write of unknown kind %d", w.Kind)
}

func (j *Journal) reportDurable(ws []vsr.Write) {
	bytes := costOf(ws)
	j.mu.Lock()
	if j.inFlight -= len(ws); j.inFlight == 0 {
		if len(j.queue) > 0 {
			j.oldest.Store(int64(j.queuedAt) + 1)
		} else {
			j.oldest.Store(0)
		}
	}
	j.bytes.Add(-int64(bytes))
	j.mu.Unlock()
	j.c.Durable(ws[len(ws)-1].Ticket)
	j.askAgain()
}

// writeEntries writes and syncs the entries at the front of ws, as many as fit into one
// disk write.
func (j *Journal) writeEntries(ws []vsr.Write) (n int, err error) {
	if j.c.Memory {
		for n < len(ws) && ws[n].Kind == vsr.WriteEntry {
			n++
		}
		return n, nil
	}
	if err := j.ensureRoom(markSize + recordSize(len(ws[0].Entry.Body))); err != nil {
		return 0, err
	}
	b := &j.batch
	b.begin(j.nextMark())
	room := j.cur.end() - j.at
	for n < len(ws) && ws[n].Kind == vsr.WriteEntry && b.fits(&ws[n].Entry, room) {
		b.add(&ws[n].Entry)
		n++
	}
	err = j.flush()
	if err == nil && !j.sharing.isDirty {
		err = j.witness.afterWrite(j)
	}
	if err != nil {
		return 0, fmt.Errorf("write %d entries from op %d on: they may be durable: %w", n, ws[0].Entry.Op, err)
	}
	return n, nil
}

func (j *Journal) nextMark() mark {
	return mark{pos: j.at, synced: j.logEnd, before: j.tail, boot: j.bootCount, record: j.record.Number}
}

// flush makes the batch durable.
func (j *Journal) flush() error {
	b := &j.batch
	began := time.Now()
	next, err := j.sharing.store(b)
	if err != nil {
		return err
	}
	j.c.Synced(time.Since(began))
	j.flushes.Add(1)
	j.wrote.Add(next - b.pos)
	j.marked = j.logEnd
	j.logEnd, j.at, j.tail = b.next, next, b.tail
	j.left.Store(int64(j.cur.end() - j.at))
	if len(b.recs) == 0 {
		j.marked = j.logEnd // the batch was only a mark, which proves that the whole log is durable
		return nil
	}
	j.mu.Lock()
	for i := range b.recs {
		j.index.add(b.recs[i])
		j.cur.top = max(j.cur.top, b.recs[i].op)
	}
	j.mu.Unlock()
	return nil
}

func (j *Journal) sync(f File) error {
	j.syncs.Add(1)
	return f.Sync()
}

// writeMark writes a mark without records, unless an earlier mark already proves that the whole
// log is durable. The mark is optional, so writeMark writes none if there is no room.
func (j *Journal) writeMark() error {
	if j.c.Memory || j.marked >= j.logEnd || j.hasFailed() {
		return nil
	}
	if j.at+markSize > j.cur.end() {
		if err := j.sharing.flushDeferred(); err != nil || !j.nextSegment() {
			return err
		}
	}
	j.batch.begin(j.nextMark())
	if err := j.flush(); err != nil {
		return fmt.Errorf("write a mark at the end of the log: %w", err)
	}
	return j.witness.write(j)
}

var errTooLarge = errors.New("the entry is larger than the group's constants allow")

// ensureRoom makes sure that the current segment has room for n bytes. It waits while
// the disk is full.
func (j *Journal) ensureRoom(n uint64) error {
	if n > j.c.segmentSize()-2*block {
		return errTooLarge
	}
	for j.at+n > j.cur.end() {
		if err := j.sharing.flushDeferred(); err != nil {
			return err
		}
		j.roomWanted.Store(n)
		if j.nextSegment() {
			continue
		}
		if j.impatient.Load() && j.full.Load() {
			j.fail(errStoppedWaiting)
			return ErrClosed
		}
		if j.outOfRoom() {
			return ErrClosed
		}
		select {
		case <-j.prepared:
		case <-j.quit:
			return ErrClosed
		}
	}
	j.roomWanted.Store(0)
	return nil
}

var errStoppedWaiting = errors.New("the disk is full, and the replica is stopping")

// StopWaitingForRoom makes the journal fail if a write finds the disk full, now or later. It is for an owner
// that can call Close only when its writes have ended.
func (j *Journal) StopWaitingForRoom() {
	j.impatient.Store(true)
	notify.Poke(j.prepared)
}

// outOfRoom reports whether the journal is closing and will get no further segment, because the
// disk is full or the journal has failed.
func (j *Journal) outOfRoom() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.closing && (j.failure != nil || j.full.Load())
}

// nextSegment switches to the next segment. It returns false if none is ready.
func (j *Journal) nextSegment() bool {
	j.mu.Lock()
	if len(j.ready) == 0 {
		j.mu.Unlock()
		if !j.full.Load() { // if the disk is full, the janitor retries by itself
			notify.Poke(j.janitorWake)
		}
		return false
	}
	g := j.ready[0]
	j.ready = j.ready[1:]
	g.firstSeq = j.tail.seq
	j.segs = append(j.segs, g)
	j.left.Store(int64(g.size - block))
	j.mu.Unlock()
	j.filling <- struct{}{} // the janitor may be writing zeros to this segment: wait until it has finished
	g.unwritten = 0
	<-j.filling
	j.sizeNextSegment()
	j.cur, j.at = g, g.base+block
	notify.Poke(j.janitorWake)
	return true
}

// segmentTimeMin is the shortest time in which the log should fill a segment. Each new segment must
// be prepared, and the syncs for this delay the syncs of the log.
const segmentTimeMin = 5 * time.Second

// sizeNextSegment adapts the size of the next segment to the rate at which the current one was filled.
func (j *Journal) sizeNextSegment() {
	now, flushes := time.Since(j.start), j.flushes.Load()
	size := uint64(0)
	if j.c.Plain || j.c.SmallBatch > 0 {
		size = min(sizeForRate(j.cur.size, now-j.segmentBegunAt, flushes-j.flushesBefore), j.c.segmentSize())
		if size >= j.c.fitRecord(0) && !j.c.Plain {
			j.largeWanted.Store(true) // with segments of this size, room for large batches costs little more
		}
	}
	j.grownSize.Store(size)
	j.segmentBegunAt, j.flushesBefore = now, flushes
}

// replaceRecord writes the view record durably.
func (j *Journal) replaceRecord(w *vsr.Write) error {
	if j.c.Plain {
		j.recordBuf = append(j.recordBuf[:0], w.Data...)
	} else {
		j.recordBuf = vsrwire.AppendRecord(j.recordBuf[:0], w.Record)
	}
	if err := j.record.Write(j.recordBuf); err != nil {
		return fmt.Errorf("write the view record: it may be durable: %w", err)
	}
	j.syncs.Add(2)
	return nil
}
