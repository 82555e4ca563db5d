package sharedlog

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/storage"
)

const (
	// headEvery is the pause between two writes of the head. For so long, the loss of the newest frames looks like a power cut.
	headEvery = time.Second
	// retryEvery is the pause after a failure.
	retryEvery = 5 * time.Second
	// diskShare is the inverse of the largest part of the free disk space that the log takes.
	diskShare = 32
	// fileBytesMin is the size below which checkpoints would cost more than the log saves.
	fileBytesMin = 1 << 20
)

// keepHead begins the session, and then writes the head whenever it is outdated.
func (l *Log) keepHead() {
	var stored head
	for l.await(l.headWake) {
		isRetry := l.hasFailed()
		if isRetry && !l.pause(retryEvery, nil) {
			return
		}
		var err error
		if stored.session == 0 {
			stored, err = l.beginSession()
		} else {
			stored, err = l.updateHead(stored, isRetry)
		}
		if err != nil {
			l.fail(err)
		}
		if l.hasFailed() {
			notify.Poke(l.headWake)
		} else if !l.pause(headEvery, l.headNow) {
			return
		}
	}
}

func (l *Log) hasFailed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failure != nil
}

// beginSession creates the files. It returns the zero head if no session may begin yet.
func (l *Log) beginSession() (head, error) {
	l.mu.Lock()
	hasBacklog := l.inherited != nil
	l.mu.Unlock()
	if hasBacklog || l.cfg.Allowed != nil && !l.cfg.Allowed() {
		return head{}, nil
	}
	h := head{session: rand.Uint64() | 1, size: l.fileBytes()}
	if h.size == 0 {
		return head{}, nil // the node reports its full disk
	}
	err := l.files.create(h)
	if storage.IsFull(err) {
		return head{}, nil
	} else if err != nil {
		return head{}, fmt.Errorf("create the shared log: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.session, l.size, l.failure = h.session, h.size, nil
	return h, nil
}

// fileBytes returns the size of a new log, or 0 if the disk is too full for one.
func (l *Log) fileBytes() uint64 {
	size := roundUp(uint64(l.cfg.FileBytes))
	if l.cfg.Free == nil {
		return size
	}
	free, known := l.cfg.Free()
	switch share := free / diskShare / block * block; {
	case !known || share >= size:
		return size
	case share >= fileBytesMin:
		return share
	}
	return 0
}

// updateHead stores how far the log is durable, and cuts off what no journal needs. A retry ends a failure once the log is empty.
func (l *Log) updateHead(stored head, isRetry bool) (head, error) {
	l.mu.Lock()
	h := stored
	h.start, h.durable, h.dropped = min(l.oldestNeeded(), l.durable), l.durable, l.dropped
	isRepaired := isRetry && !l.isGone && l.oldestNeeded() == noPosition
	if isRepaired {
		h.start, h.durable = l.end, l.end // past the frame that has failed
	}
	l.mu.Unlock()
	if h.start == stored.start && h.durable == stored.durable && !isRepaired {
		return h, nil
	}
	if err := l.files.head.Write(h.encode()); err != nil {
		return stored, fmt.Errorf("write the head of the shared log: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.start = h.start
	if isRepaired && !l.isGone {
		l.durable, l.failure = l.end, nil
		l.cfg.Logger.Info("the shared log is in use again")
	}
	return h, nil
}

// oldestNeeded returns the position before the oldest write that a journal's files may lack, or noPosition. l.mu is held.
func (l *Log) oldestNeeded() uint64 {
	oldest := uint64(noPosition)
	for _, pos := range l.dirty {
		oldest = min(oldest, pos)
	}
	for _, a := range l.abandoned {
		oldest = min(oldest, a.oldest)
	}
	return oldest
}
