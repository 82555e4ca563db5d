package raftengine

import (
	"io"
	"sync"

	"github.com/hashicorp/raft"
)

// stallKinds are the calls of raft that a stall can delay. Those that it makes most often are listed more than once.
var stallKinds = []string{
	"GetLog", "GetLog", "GetLog", "GetLog", "StoreLogs", "DeleteRange", "Set", "SetUint64", "Get", "GetUint64",
	"List", "Open", "Create", "Close",
	"AppendEntries", "Pipeline", "PipelineAppend", "RequestVote", "RequestPreVote", "InstallSnapshot", "DecodePeer",
}

// delay holds up one call of a replica's raft, as if its goroutine got no CPU. The engine does not notice that.
type delay struct {
	mu        sync.Mutex
	kind      string
	countdown int // a call passes two points, before and after it has its effect
	released  chan struct{}
}

// arm stops the goroutine that reaches the nth point of the given kind, until the result is called.
func (s *delay) arm(kind string, nth int) (release func() (wasHit bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kind, s.countdown, s.released = kind, nth, make(chan struct{})
	return func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.released)
		s.kind = ""
		return s.countdown <= 0
	}
}

// around is for defer: it passes the point before a call, and its result passes the point after it.
func (s *delay) around(kind string) (after func()) {
	s.pass(kind)
	return func() { s.pass(kind) }
}

func (s *delay) pass(kind string) {
	s.mu.Lock()
	hit, released := false, s.released
	if kind == s.kind {
		s.countdown--
		hit = s.countdown == 0
	}
	s.mu.Unlock()
	if hit {
		<-released
	}
}

// stalledLog also shows each append to a function.
type stalledLog struct {
	raftLog
	*delay
	onAppend func(previous entryID, logs []*raft.Log)
}

func (l stalledLog) GetLog(index uint64, into *raft.Log) error {
	defer l.around("GetLog")()
	return l.raftLog.GetLog(index, into)
}

func (l stalledLog) StoreLogs(logs []*raft.Log) error {
	defer l.around("StoreLogs")()
	l.onAppend(l.end(), logs)
	return l.raftLog.StoreLogs(logs)
}

func (l stalledLog) DeleteRange(low, high uint64) error {
	defer l.around("DeleteRange")()
	return l.raftLog.DeleteRange(low, high)
}

// stalledStable also shows each vote to a function, before it is stored.
type stalledStable struct {
	raftStable
	*delay
	onVote func(term uint64, candidate string)
}

func (s stalledStable) Set(key, value []byte) error {
	defer s.around("Set")()
	s.onVote(s.term.Load(), string(value))
	return s.raftStable.Set(key, value)
}

func (s stalledStable) SetUint64(key []byte, value uint64) error {
	defer s.around("SetUint64")()
	return s.raftStable.SetUint64(key, value)
}

func (s stalledStable) Get(key []byte) ([]byte, error) {
	defer s.around("Get")()
	return s.raftStable.Get(key)
}

func (s stalledStable) GetUint64(key []byte) (uint64, error) {
	defer s.around("GetUint64")()
	return s.raftStable.GetUint64(key)
}

type stalledSnapshots struct {
	raft.SnapshotStore
	*delay
}

func (s stalledSnapshots) List() ([]*raft.SnapshotMeta, error) {
	defer s.around("List")()
	return s.SnapshotStore.List()
}

func (s stalledSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	defer s.around("Open")()
	return s.SnapshotStore.Open(id)
}

func (s stalledSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (raft.SnapshotSink, error) {
	defer s.around("Create")()
	sink, err := s.SnapshotStore.Create(v, index, term, c, at, t)
	return stalledSink{sink, s.delay}, err
}

type stalledSink struct {
	raft.SnapshotSink
	*delay
}

func (s stalledSink) Close() error {
	defer s.around("Close")()
	return s.SnapshotSink.Close()
}

type stalledTransport struct {
	*transport
	*delay
}

func (t stalledTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	defer t.around("AppendEntries")()
	return t.transport.AppendEntries(id, to, req, resp)
}

func (t stalledTransport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	defer t.around("Pipeline")()
	p, err := t.transport.AppendEntriesPipeline(id, to)
	return stalledPipeline{p, t.delay}, err
}

func (t stalledTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	defer t.around("RequestVote")()
	return t.transport.RequestVote(id, to, req, resp)
}

func (t stalledTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	defer t.around("RequestPreVote")()
	return t.transport.RequestPreVote(id, to, req, resp)
}

func (t stalledTransport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	defer t.around("InstallSnapshot")()
	return t.transport.InstallSnapshot(id, to, req, resp, data)
}

func (t stalledTransport) DecodePeer(b []byte) raft.ServerAddress {
	defer t.around("DecodePeer")()
	return t.transport.DecodePeer(b)
}

type stalledPipeline struct {
	raft.AppendPipeline
	*delay
}

func (p stalledPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	defer p.around("PipelineAppend")()
	return p.AppendPipeline.AppendEntries(req, resp)
}
