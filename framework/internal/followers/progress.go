package followers

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A sample is where a follower is, as its leader sees it at one moment.
type sample struct {
	at time.Time
	// stored is the follower's newest entry. first and commit describe the leader's log.
	stored, first, commit engine.Position
	// snapshotBytes is the size of the leader's snapshot, if the follower needs one.
	snapshotBytes int64
	// transferred is engine.PeerProgress.Transferred.
	transferred int64
}

func (s sample) needsSnapshot() bool { return s.stored+1 < s.first && s.stored < s.commit }

// progress is what a leader remembers about the progress of a follower.
type progress struct {
	last sample
	// since is when the follower was last up to date, or getting closer.
	since time.Time
	// transfer is the time that it gets for a snapshot, and snapshots is how many it has loaded.
	transfer  time.Duration
	snapshots int
	// furthest is how far a transfer has come, and furthestAt when. One that keeps starting over makes no progress.
	furthest   int64
	furthestAt time.Time
	restarts   int
}

// A follower may make no progress for stuckAfter. Not every engine tells how far a snapshot has come, so
// the leader waits as long again as the transfer would take at transferRateMin, in bytes a second. But a
// follower that has loaded snapshotsMax snapshots and needs another one is stuck however large they are.
const (
	stuckAfter      = 30 * time.Second
	transferRateMin = 1 << 20
	snapshotsMax    = 2
	// transferStepMin is how many more bytes of a transfer count as progress.
	transferStepMin = 64 << 10
	// restartsMax is how often it may start over, as it does after a timeout on a congested link.
	restartsMax = 2
)

// next takes a follower's new sample, some seconds after the last one. It returns why the follower
// is stuck, or "" if it is not. A follower makes progress if it has all that was committed last time,
// or if it gets closer through the log. Loading a snapshot is no progress if the log has moved on.
func (h progress) next(now sample) (_ progress, stuck string) {
	was := h.last
	upToDate := now.stored >= was.commit
	closer := !was.needsSnapshot() && now.stored > was.stored && now.stored+was.commit > was.stored+now.commit
	if h.since.IsZero() || !now.needsSnapshot() && (upToDate || closer) {
		h, was = progress{since: now.at}, now
	}
	h.last = now
	if was.needsSnapshot() && now.stored > was.stored {
		h.furthest = 0
	} else if now.transferred+transferStepMin <= was.transferred && h.restarts < restartsMax {
		h.furthest, h.restarts = 0, h.restarts+1
	}
	if now.transferred >= h.furthest+transferStepMin {
		h.furthest, h.furthestAt = now.transferred, now.at
	}
	if now.needsSnapshot() {
		h.transfer = max(h.transfer, time.Duration(now.snapshotBytes/transferRateMin)*time.Second)
		if was.needsSnapshot() && now.stored > was.stored {
			h.snapshots++
		}
	}
	switch waited := now.at.Sub(h.since); {
	case waited < stuckAfter:
	case h.snapshots >= snapshotsMax:
		stuck = "it loads snapshot after snapshot, and the leader's log moves on meanwhile"
	case waited < stuckAfter+h.transfer, now.at.Sub(h.furthestAt) < stuckAfter:
	case now.needsSnapshot():
		stuck = "it needs a snapshot, and refuses it or receives it very slowly"
	case now.stored <= was.stored:
		stuck = "it stores none of the entries that it lacks"
	default:
		stuck = "it is behind, and stores entries no faster than they are written"
	}
	return h, stuck
}
