package raftengine

import (
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// A pipeline ends when the follower rejects a request. After a rejection, raft reads no further
// answers from the pipeline, so a pipeline that went on would fill up and hang.
func TestPipelineEndsAtARejection(t *testing.T) {
	for _, rejection := range []raft.AppendEntriesResponse{{Term: 3}, {Term: 4, Success: true}} {
		p := newTestPipeline(t)
		call := func(resp raft.AppendEntriesResponse) error {
			_, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7}, &resp)
			return err
		}
		success := raft.AppendEntriesResponse{Term: 3, Success: true}
		if err := call(success); err != nil {
			t.Fatal(err)
		}
		_ = call(rejection) // fails if its response is quick
		if err := call(success); !errors.Is(err, errRejected) {
			t.Errorf("after %+v: %v", rejection, err)
		}
		if p := p.t.peers.progress("n2", 3, 1); p.Match != 7 {
			t.Errorf("match %d, want 7", p.Match)
		}
	}
}

func TestWindow(t *testing.T) {
	const ms = time.Millisecond
	now := time.Now()
	for name, c := range map[string]struct {
		flight, oldest, newest time.Duration
		n, bytes               int
		wait                   time.Duration
		timed                  bool
	}{
		"nothing measured":  {n: 2},
		"near":              {flight: ms / 2, n: 2},
		"far":               {flight: 64 * ms, oldest: 30 * ms, newest: ms / 2, n: 9, wait: 3 * ms / 2, timed: true},
		"far, and due":      {flight: 64 * ms, oldest: 70 * ms, newest: 5 * ms, n: 9, timed: true},
		"overdue":           {flight: 64 * ms, oldest: 73 * ms, newest: 5 * ms, n: 9},
		"too many requests": {flight: 64 * ms, oldest: 30 * ms, newest: 5 * ms, n: inFlightMax},
		"too many bytes":    {flight: 64 * ms, oldest: 30 * ms, newest: 5 * ms, n: 2, bytes: appendBytesMax / 2},
	} {
		w := window{inFlight: slices.Repeat([]request{{at: now.Add(-c.newest), bytes: c.bytes}}, c.n)}
		w.inFlight[0].at = now.Add(-c.oldest)
		w.flight.Add(c.flight)
		if wait, timed := w.untilNext(now); timed != c.timed || timed && wait != c.wait {
			t.Errorf("%s: %s, %t", name, wait, timed)
		}
	}
}

// A follower that learns a new commit index answers later. So when many requests with entries follow
// each other, only some of them carry a new one. All requests without entries do, and the first ones
// after a pause.
func TestCommitIndexIsHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestPipeline(t)
		commit := uint64(0)
		isNew := func(entries int) bool {
			commit++
			req := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 1000, LeaderCommitIndex: commit, Entries: slices.Repeat([]*raft.Log{{}}, entries)}
			if _, err := p.AppendEntries(req, &raft.AppendEntriesResponse{Term: 3, Success: true}); err != nil {
				t.Fatal(err)
			}
			return req.LeaderCommitIndex == commit
		}
		for range 2 {
			for i := range rowFirst {
				if !isNew(1) {
					t.Errorf("request %d after a pause has an old commit index", i+1)
				}
			}
			for i, step := range []struct {
				pause   time.Duration
				entries int
				want    bool
			}{
				{0, 1, false}, {commitEvery / 2, 1, false}, {0, 0, true}, {0, 1, false}, {commitEvery / 2, 1, true}, {0, 1, false},
			} {
				time.Sleep(step.pause)
				if got := isNew(step.entries); got != step.want {
					t.Errorf("request %d in a long row has a new commit index: %v", i, got)
				}
			}
			time.Sleep(rowPause + 1)
		}
	})
}

// A pipeline ends if the follower lacks many entries, because raft sends them faster without it.
func TestPipelineEndsFarBehind(t *testing.T) {
	p := newTestPipeline(t)
	for _, size := range []int{0, appendBytesMax / 10} { // large entries fill a request with fewer of them
		entries := slices.Repeat([]*raft.Log{{Data: make([]byte, size)}}, maxAppendEntries)
		for _, c := range []struct {
			last uint64
			want error
		}{{7 + farBehind, nil}, {8 + farBehind, errFarBehind}} {
			p.t.logEnd.appending(c.last)
			_, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, Entries: entries}, &raft.AppendEntriesResponse{Term: 3, Success: true})
			if !errors.Is(err, c.want) {
				t.Errorf("entries of %d bytes, the log ends at %d: %v, want %v", size, c.last, err, c.want)
			}
		}
	}
}

// newTestPipeline returns a pipeline whose follower answers at once.
func newTestPipeline(t *testing.T) *pipeline {
	trans := &transport{
		layer: &streamLayer{term: func() uint64 { return 0 }}, gate: newGate(nil), peers: newPeers(nil),
		durableIndex: new(store).durableIndex, logEnd: newLogEnd(), confs: &configHistory{},
	}
	p := newPipeline(trans, "n2", make(stubPipeline, inFlightMax))
	t.Cleanup(func() { _ = p.Close() })
	go func() {
		for {
			select {
			case <-p.Consumer():
			case <-p.closed:
				return
			}
		}
	}()
	return p
}

type stubPipeline chan raft.AppendFuture

func (s stubPipeline) Consumer() <-chan raft.AppendFuture { return s }
func (stubPipeline) Close() error                         { return nil }
func (s stubPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	s <- stubFuture{req, resp}
	return stubFuture{req, resp}, nil
}

type stubFuture struct {
	req  *raft.AppendEntriesRequest
	resp *raft.AppendEntriesResponse
}

func (stubFuture) Error() error                            { return nil }
func (stubFuture) Start() time.Time                        { return time.Time{} }
func (f stubFuture) Request() *raft.AppendEntriesRequest   { return f.req }
func (f stubFuture) Response() *raft.AppendEntriesResponse { return f.resp }

// After its term, raft may have read a request from the logs of two leaders.
func TestNoRequestIsSentAfterItsTerm(t *testing.T) {
	p := newTestPipeline(t)
	p.t.layer.term = func() uint64 { return 4 }
	req := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, PrevLogTerm: 3, Entries: entries(4, 8, 8)}
	if _, err := p.AppendEntries(req, new(raft.AppendEntriesResponse)); !errors.Is(err, errTermEnded) {
		t.Errorf("on a pipeline: %v", err)
	}
	if err := p.t.AppendEntries("n2", "n2", req, new(raft.AppendEntriesResponse)); !errors.Is(err, errTermEnded) {
		t.Errorf("alone: %v", err)
	}
}

// heldPipeline returns a pipeline to a member whose responses take 64 ms, and that has requests of the given ages in
// flight. The test gives the responses.
func heldPipeline(t *testing.T, ages ...time.Duration) (*pipeline, *manualPipeline) {
	trans, _ := newScriptedTransport()
	inner := &manualPipeline{stubPipeline: make(stubPipeline)}
	p := newPipeline(trans, "b", inner)
	t.Cleanup(func() { close(trans.closed); _ = p.Close() })
	p.flight.Add(64 * time.Millisecond)
	for _, age := range ages {
		p.inFlight = append(p.inFlight, request{at: time.Now().Add(-age)})
	}
	return p, inner
}

// manualPipeline only counts its requests.
type manualPipeline struct {
	stubPipeline
	sent int
}

func (m *manualPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	m.sent++
	return stubFuture{req, resp}, nil
}

// respond passes on the response to the oldest request.
func (m *manualPipeline) respond(success bool, err error) {
	req := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7}
	m.stubPipeline <- failedFuture{stubFuture{req, &raft.AppendEntriesResponse{Term: 3, Success: success}}, err}
	synctest.Wait()
}

type failedFuture struct {
	stubFuture
	err error
}

func (f failedFuture) Error() error { return f.err }

func TestWhenAPipelineWaitsForAResponse(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		ages                  []time.Duration
		stock, removed, waits bool
	}{
		"one is overdue":      {ages: []time.Duration{100 * ms}},
		"two are on time":     {ages: []time.Duration{10 * ms, 0}},
		"two, one is overdue": {ages: []time.Duration{100 * ms, 0}, waits: true},
		"two, with stock":     {ages: []time.Duration{10 * ms, 0}, stock: true, waits: true},
		"two, to no member":   {ages: []time.Duration{10 * ms, 0}, removed: true, waits: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := heldPipeline(t, c.ages...)
			if p.t.stock = c.stock; c.removed {
				p.t.confs.reset(2, raft.Configuration{})
			}
			turn := make(chan error, 1)
			go func() { turn <- p.awaitTurn() }()
			time.Sleep(time.Second)
			if waits := len(turn) == 0; waits != c.waits {
				t.Errorf("%s: it waits: %t", name, waits)
			}
		})
	}
}

// The other requests in flight get no response, so nothing else would end the wait.
func TestFailedResponseEndsThePipeline(t *testing.T) {
	for want, respond := range map[error]func(*manualPipeline){
		errRejected:         func(m *manualPipeline) { m.respond(false, nil) },
		io.ErrUnexpectedEOF: func(m *manualPipeline) { m.respond(true, io.ErrUnexpectedEOF) },
	} {
		synctest.Test(t, func(t *testing.T) {
			p, inner := heldPipeline(t, time.Second, time.Second, time.Second)
			turn := make(chan error, 1)
			go func() { turn <- p.awaitTurn() }()
			synctest.Wait()
			if respond(inner); len(turn) == 0 {
				t.Fatalf("after %q, the pipeline still waits", want)
			}
			_, next := p.AppendEntries(&raft.AppendEntriesRequest{Term: 3}, nil)
			if err := <-turn; !errors.Is(err, want) || !errors.Is(next, want) || inner.sent != 0 {
				t.Errorf("after %q: %v, then %v, and %d requests are sent", want, err, next, inner.sent)
			}
			if match := p.t.peers.copyOf("b").match; match != 0 {
				t.Errorf("after %q, the follower has confirmed %d entries", want, match)
			}
		})
	}
}

func TestSilentLeaderSendsNothingOnItsPipeline(t *testing.T) {
	p, inner := heldPipeline(t)
	p.t.silent.Store(true)
	if _, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 3}, nil); !errors.Is(err, errSilent) || inner.sent != 0 {
		t.Errorf("%v, and %d requests are sent", err, inner.sent)
	}
}

// Such a request needs no sync, so it would make all others look overdue.
func TestRequestWithoutEntriesIsNotMeasured(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, inner := heldPipeline(t, time.Millisecond)
		before := p.flight.Get()
		if inner.respond(true, nil); p.flight.Get() != before {
			t.Errorf("a response is expected after %s, not %s", p.flight.Get(), before)
		}
	})
}

func TestIdlePipelineEndsOnlyIfItsFollowerIsUpToDate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := heldPipeline(t)
		time.Sleep(2 * pauseAfter)
		req := &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, LeaderCommitIndex: 7}
		if err := p.steer(req); err != nil {
			t.Errorf("before the follower knows the commit index: %v", err)
		}
		p.t.peers.answered("b", req, &raft.AppendEntriesResponse{Term: 3, Success: true}, 0)
		if err := p.steer(req); !errors.Is(err, errUpToDate) {
			t.Errorf("afterwards: %v", err)
		}
	})
}
