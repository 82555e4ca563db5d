package raftengine

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/hlog"
	"github.com/diarchy/diarchy/internal/base/system/neterr"
	"github.com/diarchy/diarchy/raftengine/internal/idle"
	"github.com/diarchy/diarchy/raftengine/internal/repair"
	"github.com/diarchy/diarchy/raftengine/internal/traced"
	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// transport is raft's NetworkTransport over engine.Streams (streams.go). It changes what this
// replica sends:
//
//   - While a storage call hangs, nothing is sent or received.
//   - The function confine lowers the commit index of an AppendEntries to the last entry in
//     the message, as in the raft paper. raft's leader may send a higher index, because it
//     reads its commit index later than its last index. If a follower still had an old leader's
//     entries up to that higher index, it would commit them.
//   - An AppendEntries is limited in bytes, not only in entries. It is not sent after its term has ended.
//   - Responses are recorded (peers.go), for reads and for the followers' progress.
//   - A replica that has lost the end of its log asks for no votes (repair.go).
//
// Without option stock, it also does this:
//
//   - Heartbeats of all groups share a connection (package idle). A follower that is up to date
//     gets nothing else (rest.go).
//   - After a failed request, replication waits until the follower answers heartbeats again (away.go).
//   - It decides how many requests a pipeline has in flight, when it ends, and when it carries a new
//     commit index (pipeline.go).
//   - A leader whose entries reach nobody sends nothing for a while (reach.go).
//   - The followers of a silent leader take turns to ask for pre-votes (turns.go).
//
// transport does not implement raft.WithClose, so raft does not close it. A restarted raft uses
// the same transport, and the engine closes it at the end.
type transport struct {
	net          traced.Transport // a raft.NetworkTransport
	trace        *traced.Tracer
	admitted     chan raft.RPC // the requests that admit.go passes to raft
	lostEnd      *repair.LostEnd
	raft         *atomic.Pointer[raft.Raft]
	terms        *termGuard
	election     *election
	layer        *streamLayer
	gate         *gate
	peers        *peers
	logEnd       *logEnd
	stock        bool
	idle         *idle.Group // nil with option stock
	log          *slog.Logger
	durableIndex func() uint64 // returns the last index that is durable on this replica
	// ledTerm returns the term in which this replica leads, or 0.
	ledTerm func() uint64
	// confs has the group's members.
	confs *configHistory
	// onStart is called by NewRaft after it has read the log, and before it starts its goroutines.
	onStart func()
	closed  chan struct{}
	once    sync.Once
	// withhold returns true while this replica must not send its snapshots, because its machine's
	// state is known to be wrong.
	withhold func() bool
	// snapshotFits is engine.Config.SnapshotFits.
	snapshotFits func(receiver engine.NodeID, bytes int64) bool
	// handed is the newest term in which this replica campaigned because the previous leader
	// transferred leadership to it.
	handed atomic.Uint64
	// seized is the newest term in which it campaigned because the leader had ended (succeed.go) or reached nobody (reach.go).
	seized atomic.Uint64
	// silent is true while this replica lets the others elect a leader (reach.go).
	silent atomic.Bool
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)

	errStorageHangs = errors.New("raftengine: this replica's storage hangs, so it takes no part")
	errTermEnded    = errors.New("raftengine: the request's term has ended")
	errStopped      = errors.New("raftengine: stopped")
)

func newTransport(c *engine.Config, e *replica) (*transport, error) {
	layer, err := newStreamLayer(c)
	if err != nil {
		return nil, err
	}
	log := e.log
	t := &transport{
		admitted: make(chan raft.RPC), lostEnd: &e.healer.LostEnd, stock: e.set.stock, raft: &e.raft, terms: e.store.terms, election: e.store.election,
		withhold: c.Withhold, snapshotFits: c.SnapshotFits, layer: layer, peers: newPeers(func() { notify.Poke(e.readWake) }), logEnd: newLogEnd(),
		log: log, ledTerm: e.ledTerm, confs: e.confs, durableIndex: e.store.durableIndex, closed: make(chan struct{}),
		onStart: func() { e.store.scanning.Store(false) }, trace: e.trace,
	}
	t.gate = newGate(t.closed)
	layer.awaitStorage, layer.term = t.awaitStorage, e.store.term.Load
	layer.onDead = func(id raft.ServerID) {
		t.peers.noteDeadConn(id)
		notify.Poke(e.reach.alarm)
	}
	t.net = t.trace.Wrap(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: layer, MaxPool: pooledConnsMax, MaxRPCsInFlight: inFlightMax + 2, Timeout: transportTimeout,
		Logger: hlog.New(log, "raft-net", slog.LevelWarn),
	}))
	if !t.stock {
		t.idle = idle.Join(idleReplica{followerReplica{e}, t}, c.Group, c.Streams, e.set.heartbeat, log)
		t.election.holdTimer = t.idle.HoldElectionTimer
	}
	return t, nil
}

// awaitStorage waits while this replica's storage hangs. It gives up when the sender's request
// has timed out. Otherwise connections would pile up, because a disk may be full for days, and
// each retry opens another connection.
func (t *transport) awaitStorage() error {
	if !t.gate.held() {
		return nil
	}
	return t.gate.passBefore(time.After(transportTimeout))
}

// close closes all connections and ends all calls.
func (t *transport) close() {
	t.once.Do(func() {
		close(t.closed)
		t.idle.Close()
		_ = t.net.Close() // always returns nil
		t.layer.closeConns()
	})
}

// maySend waits while this replica's storage hangs. It returns an error if the replica must send nothing.
func (t *transport) maySend() error {
	if t.silent.Load() {
		return errSilent
	}
	return t.gate.pass()
}

func (t *transport) Consumer() <-chan raft.RPC { return t.admitted }

func (t *transport) LocalAddr() raft.ServerAddress { return t.net.LocalAddr() }

func (t *transport) EncodePeer(id raft.ServerID, a raft.ServerAddress) []byte {
	return t.net.EncodePeer(id, a)
}

func (t *transport) DecodePeer(b []byte) raft.ServerAddress { return t.net.DecodePeer(b) }

func (t *transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.maySend(); err != nil {
		return err
	}
	if traced.IsHeartbeat(req) && !t.stock {
		return t.sendHeartbeat(id, to, req, resp)
	}
	if _, err := t.prepare(req); err != nil {
		return err
	}
	sent := t.peers.stamp()
	if err := t.net.AppendEntries(id, to, req, resp); err != nil {
		req.Entries = nil // the wait may take days
		t.awaitReturn(id, req.Term)
		return err
	}
	t.peers.answered(id, req, resp, sent)
	return nil
}

// prepare is called for each request that raft has made from its log, and returns the size of its entries' data.
//
// raft's replication outlives its term, and reads the log without a lock. If a new leader has changed the log
// meanwhile, the request has parts of two logs, or the new leader's commit index. A follower that is still in the old
// term would accept it. The new term is stored before the log changes, so a check after the reads finds all such requests.
func (t *transport) prepare(req *raft.AppendEntriesRequest) (bytes int, err error) {
	if req.Term < t.layer.term() {
		return 0, errTermEnded
	}
	return confine(req, t.durableIndex()), nil
}

// confine limits a request to appendBytesMax, and its commit index to the last entry in the
// request and to the last entry that is durable on this replica. It changes req itself, because
// raft reads from req which entries were sent. It returns the size of their data.
func confine(req *raft.AppendEntriesRequest, durableIndex uint64) (bytes int) {
	for i, l := range req.Entries {
		if bytes+len(l.Data) > appendBytesMax && i > 0 {
			req.Entries = req.Entries[:i]
			break
		}
		bytes += len(l.Data)
	}
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)), durableIndex)
	return bytes
}

func (t *transport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	if err := t.maySend(); err != nil {
		return nil, err
	}
	if !t.stock && t.pauseReplication(id) {
		return nil, raft.ErrPipelineReplicationNotSupported // raft returns to single requests, and later calls this method again
	}
	p, err := t.net.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}
	return newPipeline(t, id, p), nil
}

func (t *transport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if _, lost := t.lostEnd.Get(); lost {
		return errEndLost
	}
	if err := t.maySend(); err != nil {
		return err
	}
	if req.LeadershipTransfer && req.Term != t.seized.Load() {
		t.handed.Store(req.Term)
	}
	request := func() error { return t.net.RequestVote(id, to, req, resp) }
	if t.stock {
		return request()
	}
	isOpen := func() bool {
		r := t.raft.Load()
		return r.State() == raft.Candidate && r.CurrentTerm() == req.Term
	}
	return t.election.ask(id, req.Term, isOpen, func() error { return t.askForVote(request) })
}

// askForVote repeats a request that has met a closed connection. raft keeps idle connections, and notices only
// at their next use that the peer has restarted. It would lose that vote, and wait for another election.
func (t *transport) askForVote(ask func() error) error {
	err := ask()
	for i := 0; i < pooledConnsMax && !t.stock && isConnClosed(err); i++ {
		err = ask()
	}
	return err
}

func isConnClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || neterr.Is(err, syscall.ECONNRESET, syscall.EPIPE)
}

func (t *transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.askInTurn(req, resp, func() error { return t.sendPreVote(id, to, req, resp) })
}

// sendPreVote fails while this replica's storage hangs, instead of waiting. raft keeps holding
// elections while a background write hangs (writebehind.go), so waiting requests would pile up.
func (t *transport) sendPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if _, lost := t.lostEnd.Get(); lost {
		return errEndLost
	}
	if t.gate.held() {
		return errStorageHangs
	}
	if t.silent.Load() {
		return errSilent
	}
	request := func() error { return t.net.RequestPreVote(id, to, req, resp) }
	err := t.election.askPreVote(id, req.Term, func() error { return t.askForVote(request) })
	if err == nil && resp.Granted && !t.stock {
		t.election.onPreVote()
	}
	return err
}

func (t *transport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	if err := t.maySend(); err != nil {
		return err
	}
	return t.net.TimeoutNow(id, to, req, resp)
}

var errWithheld = errors.New("raftengine: this replica's state is known to be wrong, so it sends no snapshots")

// InstallSnapshot sends a snapshot. If a follower keeps asking for a snapshot that it has
// already installed, each transfer waits longer than the one before.
func (t *transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.maySend(); err != nil {
		return err
	}
	if t.withhold != nil && t.withhold() {
		return errWithheld
	}
	if t.snapshotFits != nil && !t.snapshotFits(engine.NodeID(id), req.Size) {
		return errNoRoom
	}
	if d := t.peers.installPause(id, req.LastLogIndex, req.LastLogTerm); d > 0 && !t.stock {
		t.log.Warn("a follower asks again for a snapshot that it has already installed", "peer", id, "index", req.LastLogIndex, "sent again in", d)
		select {
		case <-time.After(d):
		case <-t.closed:
			return errStopped
		}
	}
	t.peers.sending(id, req.LastLogIndex)
	err := t.sendSnapshot(id, to, req, resp, data)
	if err == nil && resp.Success {
		t.peers.installed(id, req)
	}
	t.peers.sent(id, err == nil && resp.Success, t.logEnd.last())
	if err != nil {
		if file, ok := data.(io.Closer); ok {
			_ = file.Close() // its disk space must be freed when newer snapshots replace it; raft ignores the error of its own Close
		}
		t.awaitReturn(id, req.Term)
	}
	return err
}

// gate blocks sending while it is held.
type gate struct {
	closed <-chan struct{}
	mu     sync.Mutex
	shut   chan struct{} // nil while open
}

func newGate(closed <-chan struct{}) *gate { return &gate{closed: closed} }

// set holds or opens the gate. It returns false if nothing changed.
func (g *gate) set(held bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if held == (g.shut != nil) {
		return false
	}
	if held {
		g.shut = make(chan struct{})
	} else {
		close(g.shut)
		g.shut = nil
	}
	return true
}

func (g *gate) state() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.shut
}

func (g *gate) held() bool { return g.state() != nil }

// pass waits until the gate is open.
func (g *gate) pass() error { return g.passBefore(nil) }

func (g *gate) passBefore(limit <-chan time.Time) error {
	for {
		shut := g.state()
		if shut == nil {
			return nil
		}
		select {
		case <-shut:
		case <-limit:
			return errStorageHangs
		case <-g.closed:
			return errStopped
		}
	}
}
