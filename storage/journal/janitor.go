package journal

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The janitor is a goroutine that creates segments ahead of time and removes trimmed
// ones, so that the writer does not have to do this itself.

// retryRoom is the delay before a failed attempt to prepare a segment is repeated.
const retryRoom = time.Second

// preparePatience is how long new segments may fail for another reason than a full disk, before the journal fails.
// A lack of file descriptors may pass sooner than the replica could restart.
const preparePatience = 5 * time.Second

var errMayNotGrow = errors.New("the rest of the disk is kept in reserve")

func lacksRoom(err error) bool { return storage.IsFull(err) || errors.Is(err, errMayNotGrow) }

func (j *Journal) janitor() {
	retry, unused := time.NewTimer(math.MaxInt64), time.NewTimer(math.MaxInt64)
	defer retry.Stop()
	defer unused.Stop()
	fill := filler{timer: time.NewTimer(math.MaxInt64)}
	defer fill.timer.Stop()
	var failingSince time.Time // zero if the last attempt has prepared a segment, or found the disk full
	for {
		select {
		case <-j.janitorWake:
		case <-retry.C:
		case <-unused.C:
			j.limitOldFiles(0)
			continue
		case <-fill.timer.C:
			fill.next(j)
			continue
		case <-j.executedDue.C:
			j.writeExecuted()
			continue
		case <-j.quit:
			return
		}
		if err := j.removeTrimmed(); err != nil {
			j.fail(err)
			return
		}
		err := j.prepare()
		switch {
		case err == nil || lacksRoom(err):
			failingSince = time.Time{}
		case failingSince.IsZero():
			failingSince = time.Now()
			j.c.Logger.Warn("journal: cannot create a file of the log; trying again", "dir", j.c.Dir, "err", err)
		case time.Since(failingSince) >= preparePatience:
			j.fail(fmt.Errorf("create a file of the log: %w", err))
			return
		}
		if err != nil {
			retry.Reset(retryRoom)
		}
		if j.c.Short != nil && j.c.Short() {
			j.limitOldFiles(0)
		}
		fill.start(j)
		j.mu.Lock()
		if len(j.oldFiles) > 0 {
			unused.Reset(keepOldFiles)
		}
		j.mu.Unlock()
	}
}

// prepare creates segments until enough are ready. It returns why a segment cannot be created.
func (j *Journal) prepare() error {
	if j.c.Memory {
		return nil
	}
	for {
		j.mu.Lock()
		large := j.largeWanted.Load()
		enough := j.c.enoughReady(j.ready, large)
		base, write := j.nextBase, j.roomWanted.Load()
		kept := base - j.segs[0].base
		size := max(j.c.sizeAfter(kept, write, large), j.grownSize.Load())
		if !enough && j.hasOversizedFile(size) {
			j.mu.Unlock()
			j.limitOldFiles(0)
			continue
		}
		var old oldFile
		if !enough {
			if f, ok := j.takeOldFile(size, j.c.sizeAfter(0, write, large)); ok {
				old, size = f, f.size
			}
		}
		j.mu.Unlock()
		if enough {
			j.setFull(nil)
			if large && !j.large.Swap(true) {
				j.c.Reserved()
			}
			return nil
		}
		if old.name == "" {
			size = j.c.fitDisk(size, j.c.sizeAfter(0, write, large))
		}
		var g *segment
		err := errMayNotGrow
		if old.name != "" || j.c.MayGrow == nil || j.c.MayGrow(int64(kept), int64(size)) {
			g, err = j.c.makeSegment(base, size, old.name)
		}
		if err != nil && !lacksRoom(err) {
			return err
		}
		if err != nil && (j.limitOldFiles(0) || j.makeRoomIfFull(err)) {
			continue // there may be room now
		}
		if err != nil {
			j.setFull(err)
			// The writer may be waiting for this segment. Wake it, because it must stop waiting
			// if the journal is closing.
			notify.Poke(j.prepared)
			return err
		}
		j.mu.Lock()
		j.ready = append(j.ready, g)
		j.nextBase = g.end()
		j.mu.Unlock()
		notify.Poke(j.prepared)
		j.askAgain()
	}
}

// Admits reports whether the owner may accept a batch. The argument is the total size of this batch and
// of all accepted batches that are not appended yet. The answer is yes only if the prepared files have
// room for everything that is queued. So even on a full disk, no accepted batch has to wait for room,
// and a view record that is queued behind the batches can be written. Before the first large batch, the
// journal reserves room for the largest ones. If the answer is no, the journal calls Config.Reserved
// when the owner should ask again, or Config.Full if the disk is too full.
func (j *Journal) Admits(bytes int) bool {
	if bytes == 0 || j.c.Memory || j.pendingCut.Load() != nil { // no room is prepared before the first write
		return true
	}
	if j.large.Load() {
		if j.hasLargeRoom(bytes) {
			return true
		}
		j.refused.Store(true)
		return j.hasLargeRoom(bytes) // check again: if room was made just before refused was set, nobody would call Config.Reserved
	}
	if bytes <= j.c.SmallBatch && j.hasRoom(bytes) {
		return true
	}
	if !j.largeWanted.Swap(true) {
		notify.Poke(j.janitorWake)
	}
	return false
}

// hasRoom reports whether the prepared files have room for all queued writes and a small batch. Each
// write may need one block more than its data. On a slow disk, more writes can be queued than the
// pipeline has batches, so hasRoom uses the actual number of writes.
func (j *Journal) hasRoom(bytes int) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	writes := len(j.queue) + j.inFlight + 1
	return j.bytes.Load()+int64(bytes+writes*block) <= j.room(int64(j.c.SmallBatch))
}

// hasLargeRoom is hasRoom for batches of any size.
func (j *Journal) hasLargeRoom(bytes int) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	writes, files, least := len(j.queue)+j.inFlight, 0, j.c.fitRecord(0)
	if uint64(j.left.Load()) >= least-block {
		files++
	}
	for _, g := range j.ready {
		if g.size >= least {
			files++
		}
	}
	if writes < files && (writes == 0 || bytes <= j.c.BatchBytesMax) {
		return true // each of these files has room for one batch of any size
	}
	need := j.bytes.Load() + int64(bytes)
	need += need/16 + int64(writes*align+8*block) // prefixes and padding; many queued entries share a disk write
	return need <= j.room(min(need, int64(j.c.BatchBytesMax)))
}

// room returns how many bytes fit into the prepared files, if the given number of bytes may stay
// empty at the end of each. j.mu is held.
func (j *Journal) room(empty int64) int64 {
	room := j.left.Load()
	for _, g := range j.ready {
		room += max(0, int64(g.size)-empty-2*block)
	}
	return room
}

// askAgain calls Config.Reserved if Admits has refused a batch. There may be room now.
func (j *Journal) askAgain() {
	if j.refused.Load() && j.refused.Swap(false) {
		j.c.Reserved()
	}
}

// setFull reports when the disk becomes full, and when it has room again.
func (j *Journal) setFull(why error) {
	if j.full.Swap(why != nil) == (why != nil) {
		return
	}
	if why != nil {
		j.c.Logger.Warn("journal: no disk space for the log to grow; trying again every second", "dir", j.c.Dir, "err", why)
	}
	j.c.Full(why != nil)
}

// trim removes the segments whose ops are all below w.Op, and the snapshots that w
// names.
func (j *Journal) trim(w *vsr.Write) {
	if w.Snapshot != nil {
		j.trimSnapshots(w)
	}
	j.mu.Lock()
	n := 0
	for n+1 < len(j.segs) && j.segs[n].top < w.Op {
		damaged, unplaced := j.damageIn(n)
		if unplaced {
			break
		}
		j.segs[n].damaged = damaged
		j.segs[n].trimmed.Store(true)
		n++
	}
	if n > 0 {
		j.trimmed = append(j.trimmed, j.segs[:n]...)
		j.segs = slices.Clone(j.segs[n:])
		j.index.trim(j.segs[0].firstSeq)
	}
	j.mu.Unlock()
	notify.Poke(j.janitorWake)
}

// damageIn reports whether a segment has damaged records, and whether one of them is unplaced. A
// damaged record is unplaced if its op is unknown and the replica has not repaired its log yet. The
// protocol core may still have to learn about this record, so the segment must stay.
func (j *Journal) damageIn(n int) (damaged, unplaced bool) {
	for seq, b := range j.index.damaged {
		if seq >= j.segs[n].firstSeq && seq < j.segs[n+1].firstSeq {
			damaged = true
			unplaced = unplaced || !b.healed && j.index.at(seq).op == 0
		}
	}
	return damaged, unplaced
}

// removeTrimmed makes the new beginning of the log durable, and then removes the files of
// trimmed segments with damage. It keeps the other files for reuse, but at most twice as
// many bytes as the log had before it was trimmed.
func (j *Journal) removeTrimmed() error {
	if j.hasFailed() {
		return nil
	}
	j.removeObsolete()
	j.mu.Lock()
	trimmed := j.trimmed
	j.trimmed = nil
	var first, firstSeq, logBytes uint64
	if len(trimmed) > 0 {
		first, firstSeq, logBytes = j.segs[0].base, j.segs[0].firstSeq, j.segs[len(j.segs)-1].end()-trimmed[0].base
	}
	j.mu.Unlock()
	if len(trimmed) == 0 {
		return nil
	}
	if err := j.saveBoot(func(b *boot) { b.trim(first, firstSeq) }); err != nil {
		j.mu.Lock()
		j.trimmed = append(j.trimmed, trimmed...) // shutdown closes these files
		j.mu.Unlock()
		return fmt.Errorf("save the new beginning of the log: %w", err)
	}
	for _, g := range trimmed {
		name := segmentName(j.c.Dir, g.base)
		if err := g.f.Close(); err != nil {
			j.c.Logger.Warn("journal: cannot close a trimmed segment", "file", name, "err", err)
		}
		if !g.damaged {
			j.mu.Lock()
			j.keepOldFile(oldFile{name, g.size})
			j.mu.Unlock()
		} else if err := j.c.FS.Remove(name); err != nil {
			j.c.Logger.Warn("journal: cannot remove a trimmed segment", "file", name, "err", err)
		}
	}
	j.limitOldFiles(2 * logBytes)
	return nil
}

// saveBoot changes the boot state and makes the change durable.
func (j *Journal) saveBoot(change func(*boot)) error {
	j.bootLock <- struct{}{}
	defer func() { <-j.bootLock }()
	change(&j.bootState)
	j.bootBuf = j.bootState.append(j.bootBuf[:0])
	j.syncs.Add(2)
	return j.bootTwin.Write(j.bootBuf)
}

// healable is called when a vsr.WriteHeal is queued. It returns the numbers of the damaged
// records that the journal may forget when it executes this write: those that were reported
// to the protocol core, and those whose entry was written again. j.mu is held.
func (j *Journal) healable() []uint64 {
	var out []uint64
	for seq, b := range j.index.damaged {
		if b.healed {
			continue
		}
		r := j.index.at(seq)
		if _, anew, _ := j.index.find(r.op, r.sum); b.reported || r.sum != 0 && anew {
			out = append(out, seq)
		}
	}
	return out
}

// heal executes the oldest vsr.WriteHeal in the queue: the journal forgets the damaged
// records that the method "healable" returned when this write was queued.
func (j *Journal) heal() error {
	j.mu.Lock()
	seqs := j.heals[0]
	j.heals = j.heals[1:]
	j.mu.Unlock()
	if len(seqs) == 0 {
		return nil
	}
	if err := j.saveBoot(func(b *boot) { b.addHealed(seqs) }); err != nil {
		return fmt.Errorf("save which damage is healed: %w", err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, q := range seqs {
		if b := j.index.damaged[q]; b != nil {
			b.healed = true
		}
	}
	return nil
}

// Told tells the journal that the protocol core knows of a damaged entry. A vsr.WriteHeal
// that is appended after this call may delete the entry's damaged records. Call Told for
// damage found by Body, Fill, ReadChunk or the scrubber. The core already knows of the
// damage that Open has found.
func (j *Journal) Told(op vsr.Op, sum vsr.Checksum) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for seq, ok := j.index.newest(op); ok; seq, ok = j.index.older(seq) {
		if b := j.index.damaged[seq]; b != nil && j.index.at(seq).sum == sum {
			b.reported = true
		}
	}
}

func (j *Journal) hasFailed() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failure != nil
}

// fail stops all writing, and reports the first error.
func (j *Journal) fail(err error) {
	j.mu.Lock()
	first := j.failure == nil
	j.failure = cmp.Or(j.failure, err)
	j.mu.Unlock()
	notify.Poke(j.prepared)
	if first {
		j.c.Failed(fmt.Errorf("journal: %w: nothing more is written; restart the replica when the disk works again", err))
	}
}
