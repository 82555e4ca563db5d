package raftengine

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/recent"
	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

var (
	// errRejected makes raft leave its pipeline and send one request at a time.
	errRejected = errors.New("raftengine: the follower rejected an earlier request")
	// errUpToDate ends a pipeline to a follower that is up to date.
	errUpToDate = errors.New("raftengine: the follower is up to date")
	// errFarBehind ends a pipeline to a follower that lacks many entries.
	errFarBehind = errors.New("raftengine: the follower is far behind")
)

// pipeline applies the transport's changes to the requests of a pipeline, and decides how many are in
// flight. raft makes the next request, of all entries that have come meanwhile, when AppendEntries has
// returned. So that method waits after it has sent, until another request is due (untilNext).
//
// When a response reports no success, raft stops reading responses. If the channels then filled up, the
// next request would block raft's replication for the rest of the term, and a shutdown would hang too. So
// every channel has room for all requests in flight, and none is sent after such a response.
type pipeline struct {
	inner     raft.AppendPipeline
	t         *transport
	id        raft.ServerID
	responses chan raft.AppendFuture // for raft
	answered  chan struct{}          // buffers one signal
	closed    chan struct{}

	// Only raft's goroutine that sends uses these.
	busy time.Time // when the pipeline last carried an entry
	row  int       // how many requests with entries followed each other without a pause
	// commit is the commit index that requests with entries carry until commitEvery has passed
	// since commitAt (see holdCommit).
	commit   uint64
	commitAt time.Time

	mu sync.Mutex
	window
	err error // why no more requests may be sent
}

// window is what decides when a pipeline's next request is due.
type window struct {
	inFlight []request    // oldest first
	flight   recent.Least // from a request with entries to its response
}

// request is what a pipeline remembers until the response comes.
type request struct {
	at    time.Time
	stamp uint64 // see peers.stamp
	bytes int
}

const (
	// inFlightMax is the largest number of requests on a pipeline that wait for their response.
	inFlightMax = 32
	// requestGap is the least time between requests, beyond two in flight. Timers are no finer.
	requestGap = time.Millisecond
)

// farBehind is how many entries a follower may lack before its pipeline ends. On a pipeline, raft
// sends one request for each new entry of the leader, or after CommitTimeout. So if there are few new
// entries, a follower would catch up slowly. Without a pipeline, raft sends one request after the
// other until the follower has caught up, and then opens the next pipeline.
const farBehind = 4 * maxAppendEntries

const (
	// commitEvery is how long requests with entries repeat the same commit index.
	commitEvery = 2 * time.Millisecond
	// The first requests after a pause repeat no commit index.
	rowPause = 10 * time.Millisecond
	rowFirst = 16
)

func newPipeline(t *transport, id raft.ServerID, inner raft.AppendPipeline) *pipeline {
	p := &pipeline{
		inner: inner, t: t, id: id, busy: time.Now(),
		responses: make(chan raft.AppendFuture, inFlightMax), answered: make(chan struct{}, 1), closed: make(chan struct{}),
	}
	go p.receive()
	return p
}

func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close is called once by raft.
func (p *pipeline) Close() error {
	close(p.closed)
	return p.inner.Close()
}

func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.t.maySend(); err != nil {
		return nil, err
	}
	bytes, err := p.t.prepare(req)
	if err != nil {
		return nil, err
	}
	if !p.t.stock {
		if err := p.steer(req); err != nil {
			return nil, err
		}
	}
	sent := request{at: time.Now(), stamp: p.t.peers.stamp(), bytes: bytes}
	p.mu.Lock()
	p.inFlight = append(p.inFlight, sent)
	err = p.err
	p.mu.Unlock()
	if err != nil {
		return nil, err
	}
	f, err := p.inner.AppendEntries(req, resp)
	if err != nil {
		return nil, err
	}
	return f, p.awaitTurn()
}

// awaitTurn waits until the next request is due.
func (p *pipeline) awaitTurn() error {
	for {
		p.mu.Lock()
		wait, timed := p.untilNext(time.Now())
		few, err := len(p.inFlight) < 2, p.err
		p.mu.Unlock()
		if few || err != nil {
			return err
		}
		// raft closes the pipeline to a removed follower right after the request that tells it so. The
		// follower reads that request only if it could answer the earlier ones.
		var due <-chan time.Time
		if timed && !p.t.stock && p.t.isMember(p.id) {
			if wait <= 0 {
				return nil
			}
			due = time.After(wait)
		}
		select {
		case <-due:
		case <-p.answered:
		case <-p.t.closed:
			return errStopped
		}
	}
}

// untilNext returns how long the next request must wait if two or more are in flight. If the result "timed"
// is false, it waits for a response.
//
// Two requests keep a near follower busy. To a distant one, more are spread over the round trip, so that an
// entry need not wait for a response. But the follower syncs each request by itself. So if the oldest response
// is overdue by then, requests are queuing, and the entries had better wait here and share one.
func (w *window) untilNext(now time.Time) (wait time.Duration, timed bool) {
	n, bytes := len(w.inFlight), 0
	for _, r := range w.inFlight {
		bytes += r.bytes
	}
	if n == 0 || n >= inFlightMax || bytes >= appendBytesMax {
		return 0, false
	}
	flight := w.flight.Get()
	wait = max(0, max(requestGap, flight/inFlightMax)-now.Sub(w.inFlight[n-1].at))
	return wait, now.Sub(w.inFlight[0].at)+wait < flight+flight/8
}

// receive records the responses and passes them to raft, until one of them ends the pipeline.
func (p *pipeline) receive() {
	for err := error(nil); err == nil; {
		var f raft.AppendFuture
		select {
		case f = <-p.inner.Consumer():
		case <-p.closed:
			return
		}
		err = p.record(f)
		select {
		case p.responses <- f:
		case <-p.closed:
		}
		notify.Poke(p.answered)
	}
}

// record returns an error if raft reads no further response after this one.
func (p *pipeline) record(f raft.AppendFuture) error {
	req, resp, err := f.Request(), f.Response(), f.Error()
	p.mu.Lock()
	defer p.mu.Unlock()
	sent := p.inFlight[0]
	p.inFlight = slices.Delete(p.inFlight, 0, 1)
	if p.err = err; err != nil {
		return err
	}
	p.t.peers.answered(p.id, req, resp, sent.stamp)
	if !resp.Success || resp.Term > req.Term {
		p.err = errRejected
	} else if len(req.Entries) > 0 {
		p.flight.Add(time.Since(sent.at))
	}
	return p.err
}

// steer returns an error if the pipeline is better ended. Otherwise it may lower the request's commit index.
func (p *pipeline) steer(req *raft.AppendEntriesRequest) error {
	switch {
	case p.t.logEnd.last() > req.PrevLogEntry+farBehind:
		return errFarBehind
	case len(req.Entries) > 0:
		p.holdCommit(req, time.Now())
	case time.Since(p.busy) > pauseAfter && p.t.peers.isUpToDate(p.id, req.Term, req.PrevLogEntry):
		return errUpToDate
	}
	return nil
}

// holdCommit makes most requests with entries repeat the previous commit index. When raft's follower
// learns a new commit index, it first passes the committed entries on, and only then answers the
// request, so the leader would commit the new entries later. The follower learns the newest commit
// index from a request after commitEvery, or from raft's next request without entries. The latter
// comes only after CommitTimeout. So a client that reads its own writes from a follower would wait
// longer after a few writes. That is why holdCommit does nothing before many requests have followed
// each other.
func (p *pipeline) holdCommit(req *raft.AppendEntriesRequest, now time.Time) {
	if now.Sub(p.busy) > rowPause {
		p.row = 0
	}
	p.row++
	p.busy = now
	if p.row > rowFirst && now.Sub(p.commitAt) < commitEvery {
		req.LeaderCommitIndex = min(req.LeaderCommitIndex, p.commit)
		return
	}
	p.commit, p.commitAt = req.LeaderCommitIndex, now
}
