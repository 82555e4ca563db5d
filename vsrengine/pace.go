package vsrengine

import (
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/recent"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// pace decides when the primary sends a batch while others are in flight. A command that waits for a
// reply loses up to a round trip. But each batch costs a sync and two messages on every replica, so
// under load commands must wait and share one. The rule uses only what this replica has measured, and
// so it fits any network and any disk. The next batch is sent when all of this holds:
//
//   - The primary's disk has written the previous batch. Before that, the next one could only queue.
//   - The reply to the previous batch is neither about to come nor overdue. If it is about to come, as
//     between replicas on one switch, waiting costs little and lets its callers join the next batch. If
//     it is overdue, the processors, the network or the backups' disks are busy.
//   - A short gap has passed. It spreads the pipeline over a round trip, and it limits the share of
//     the loop's time that goes into sending.
//
// Only the loop uses a pace.
type pace struct {
	pipeline int
	sentAt   time.Time     // when the newest batch was proposed
	ticket   vsr.Ticket    // of its write
	unsynced bool          // the primary's disk is writing that batch
	write    time.Duration // how long the disk took for it
	work     time.Duration // the loop's time to make and send a batch, smoothed
	flight   recent.Least  // from a batch's proposal to its commit
}

// workShare is the inverse of the largest share of the loop's time for batches that overlap. The other
// replicas spend several times as much on each.
const workShare = 8

// untilNext returns how long the next batch must wait, with so many batches in flight. If the result
// "timed" is false, it waits for the disk or for a reply.
func (p *pace) untilNext(inFlight int, now time.Time) (wait time.Duration, timed bool) {
	if inFlight == 0 {
		return 0, true
	}
	flight, since := p.flight.Get(), now.Sub(p.sentAt)
	// The gap grows with the batches in flight. At a steady load, nine tenths of the pipeline are in use.
	spread := flight * 5 * time.Duration(inFlight) / time.Duration(4*p.pipeline*p.pipeline)
	at := max(since, spread, workShare*p.work)
	if p.unsynced || at+p.write/4 >= flight {
		return 0, false
	}
	return at - since, true
}

// sent records a batch that the loop began to make at one time, and had sent at the other.
func (p *pace) sent(began, now time.Time, toDisk bool) {
	p.sentAt, p.unsynced, p.write = began, toDisk, 0
	// A sample can include a pause of the process, so one sample raises the average only a little.
	p.work += (min(now.Sub(began), 2*p.work+time.Microsecond) - p.work) / 4
}

// synced records that the primary's disk has written the newest batch.
func (p *pace) synced(now time.Time) { p.unsynced, p.write = false, now.Sub(p.sentAt) }
