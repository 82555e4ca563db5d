package idle

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// readingReplica is a replica whose rounds of reads the test begins and ends.
type readingReplica struct {
	Replica
	round atomic.Uint64
	waits atomic.Bool
}

func (r *readingReplica) StorageHangs() bool { return false }
func (r *readingReplica) ReadRound() uint64  { return r.round.Load() }
func (r *readingReplica) ReadWaits() bool    { return r.waits.Load() }

func (r *readingReplica) newRound() uint64 {
	r.waits.Store(true)
	return r.round.Add(1)
}

// The answer to a heartbeat confirms a read only if the read began before the heartbeat was
// sent.
func TestHeartbeatConfirmsOnlyEarlierReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		reads := &readingReplica{}
		tr := &Group{replica: reads, gatherFor: 10 * time.Millisecond, patience: time.Second, closed: make(chan struct{})}
		c := newLinkConn(&link{}, near)
		var running sync.WaitGroup
		running.Go(c.read)
		arrived, answer := make(chan uint32), make(chan struct{})
		running.Go(func() {
			for {
				b, err := readItems(far, heartbeatBytes, nil)
				if err != nil {
					return
				}
				var h heartbeat
				h.read(b)
				arrived <- h.number
				<-answer
				a := heartbeatAnswer{number: h.number, success: true}
				if _, err := far.Write(a.append(appendFrameHeader(nil, 1))); err != nil {
					return
				}
			}
		})
		ask := func() (*call, chan error) {
			x, done := &call{g: tr, ended: func() {}}, make(chan error, 1)
			go func() { done <- c.exchange(x) }()
			synctest.Wait()
			return x, done
		}

		waiting, done := ask()
		round := reads.newRound()
		c.out.flush()
		<-arrived
		answer <- struct{}{}
		if err := <-done; err != nil || waiting.round != round {
			t.Errorf("a heartbeat sent after read round %d began confirms round %d (%v)", round, waiting.round, err)
		}
		reads.waits.Store(false)

		sent, done := ask()
		<-arrived
		round = reads.newRound()
		answer <- struct{}{}
		if err := <-done; err != nil || sent.round >= round {
			t.Errorf("a heartbeat sent before read round %d began confirms round %d (%v)", round, sent.round, err)
		}
		_ = far.Close()
		running.Wait()
		c.end(errStopped)
	})
}
