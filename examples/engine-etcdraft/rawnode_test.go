package etcdraft

import (
	"encoding/binary"
	"log/slog"
	"math"
	"testing"

	"github.com/diarchy/diarchy/framework/enginekit/explorer"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	"github.com/diarchy/diarchy/framework/enginekit/runner"
	"github.com/diarchy/diarchy/framework/enginetest"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"
)

// This file shows that package protocol also fits a library that was not written for it.

func TestRawNodeExplored_extended(t *testing.T) { explorer.Explore(t, rawNodeSpec) }

func TestRawNodeConforms_long(t *testing.T) {
	enginetest.Run(t, enginetest.Start{Driver: runner.Driver(rawNodeSpec)})
}

var rawNodeSpec = protocol.Spec{Name: "rawnode", Messages: []any{Message{}}, New: newRawNode}

// Message is a raftpb.Message.
type Message struct{ Encoded []byte }

type rawNode struct {
	env  protocol.Env
	node *raft.RawNode
	// raft draws its timeouts from crypto/rand, so this type has the election timer.
	ticksLeft int
	// round is the read that waits for this leader's first commit, or 0.
	round uint64
}

func newRawNode(env protocol.Env) protocol.Protocol {
	node, err := raft.NewRawNode(&raft.Config{
		ID: uint64(env.Self()), Storage: envStorage{env}, Applied: env.Committed(), ElectionTick: protocol.ElectionTicks, HeartbeatTick: 1,
		CheckQuorum: true, PreVote: true, MaxSizePerMsg: 256 << 10, MaxInflightMsgs: 16, Logger: logger{slog.New(slog.DiscardHandler)},
	})
	orPanic(err)
	r := &rawNode{env: env, node: node}
	r.restartTimer()
	return r
}

func orPanic(err error) {
	if err != nil {
		panic(err)
	}
}

func (r *rawNode) restartTimer() {
	r.ticksLeft = protocol.ElectionTicks + r.env.Rand().IntN(protocol.ElectionTicks)
}

func (r *rawNode) Tick() {
	defer r.ready()
	if r.node.BasicStatus().RaftState == raft.StateLeader {
		r.node.Tick()
		for _, id := range r.env.Members() {
			r.node.ReportSnapshot(uint64(id), raft.SnapshotFailure) // raft then probes, and asks again if needed
		}
		return
	}
	// Nothing else lets time pass without raft's own timer.
	r.node.TickQuiesced()
	r.ticksLeft--
	if r.ticksLeft <= 0 {
		r.restartTimer()
		orPanic(r.node.Campaign())
	}
}

func decode(message any) *pb.Message {
	m := &pb.Message{}
	orPanic(proto.Unmarshal(message.(Message).Encoded, m))
	return m
}

func (r *rawNode) Step(from protocol.ID, message any) {
	orPanic(r.node.Step(decode(message)))
	if s := r.node.BasicStatus(); s.Lead == uint64(from) {
		r.restartTimer()
	}
	r.ready()
}

func (r *rawNode) StepSnapshot(_ protocol.ID, message any, s protocol.Snapshot) {
	m := decode(message)
	m.Snapshot.Metadata.Index, m.Snapshot.Metadata.Term = &s.Index, &s.Term
	orPanic(r.node.Step(m))
	r.ready()
}

func (r *rawNode) Propose(values []protocol.Value) {
	for _, v := range values {
		orPanic(r.node.Propose(v))
	}
	r.ready()
}

func (r *rawNode) Read(round uint64) {
	r.round = round
	r.ready()
}

// Campaign implements protocol.Campaigner. Only MsgTimeoutNow makes raft skip its pre-vote.
func (r *rawNode) Campaign() {
	s := r.node.BasicStatus()
	orPanic(r.node.Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum(), From: &s.Lead, To: &s.ID}))
	r.restartTimer()
	r.ready()
}

func (r *rawNode) Status() protocol.Status {
	switch s := r.node.BasicStatus(); s.RaftState {
	case raft.StateFollower:
		return protocol.Status{Leader: protocol.ID(s.Lead)}
	case raft.StateLeader:
		match := map[protocol.ID]uint64{}
		r.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) { match[protocol.ID(id)] = p.Match })
		return protocol.Status{Role: protocol.Leader, Match: match}
	}
	return protocol.Status{Role: protocol.Candidate}
}

// ready acts as if the disk were synchronous.
func (r *rawNode) ready() {
	for r.askRead(); r.node.HasReady(); r.askRead() {
		rd := r.node.Ready()
		if !raft.IsEmptySnap(rd.Snapshot) {
			s := protocol.Snapshot{Index: rd.Snapshot.Metadata.GetIndex(), Term: rd.Snapshot.Metadata.GetTerm()}
			r.env.Install(s)
			r.env.Truncate(s.Index)
		}
		for _, e := range rd.Entries {
			r.env.Truncate(e.GetIndex() - 1)
			r.env.Put(e.GetIndex(), protocol.Entry{Term: e.GetTerm(), Value: e.GetData()})
		}
		if !raft.IsEmptyHardState(rd.HardState) {
			r.env.SetState(protocol.State{Term: rd.GetTerm(), Vote: protocol.ID(rd.GetVote())})
			r.env.Commit(rd.GetCommit())
		}
		for _, m := range rd.Messages {
			encoded, err := proto.Marshal(m)
			orPanic(err)
			if m.GetType() == pb.MsgSnap {
				r.env.SendSnapshot(protocol.ID(m.GetTo()), Message{encoded})
			} else {
				r.env.Send(protocol.ID(m.GetTo()), Message{encoded})
			}
		}
		for _, read := range rd.ReadStates {
			r.env.ConfirmRead(binary.LittleEndian.Uint64(read.RequestCtx))
		}
		r.node.Advance(rd)
	}
}

func (r *rawNode) askRead() {
	if s := r.node.BasicStatus(); r.round != 0 && s.RaftState == raft.StateLeader && r.env.Term(r.env.Committed()) == s.GetTerm() {
		r.node.ReadIndex(binary.LittleEndian.AppendUint64(nil, r.round))
		r.round = 0
	}
}

// envStorage implements raft.Storage with the kit's log.
type envStorage struct{ env protocol.Env }

func (s envStorage) members() *pb.ConfState {
	c := &pb.ConfState{}
	for _, id := range s.env.Members() {
		c.Voters = append(c.Voters, uint64(id))
	}
	return c
}

func (s envStorage) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return hardState(s.env.State().Term, uint64(s.env.State().Vote), s.env.Committed()), s.members(), nil
}

func (s envStorage) FirstIndex() (uint64, error) { return s.env.Trimmed() + 1, nil }
func (s envStorage) LastIndex() (uint64, error)  { return s.env.Last(), nil }

func (s envStorage) Term(index uint64) (uint64, error) {
	switch {
	case index < s.env.Trimmed():
		return 0, raft.ErrCompacted
	case index > s.env.Last():
		return 0, raft.ErrUnavailable
	}
	return s.env.Term(index), nil
}

func (s envStorage) Entries(low, high, maxBytes uint64) (entries []*pb.Entry, _ error) {
	if low <= s.env.Trimmed() {
		return nil, raft.ErrCompacted
	}
	for i, e := range s.env.Entries(low, int(min(maxBytes, math.MaxInt32))) {
		if index := low + uint64(i); index < high {
			entries = append(entries, &pb.Entry{Index: &index, Term: &e.Term, Data: e.Value})
		}
	}
	return entries, nil
}

// Snapshot describes the oldest snapshot that the kit may send. StepSnapshot corrects that.
func (s envStorage) Snapshot() (*pb.Snapshot, error) {
	index := s.env.Trimmed()
	term := s.env.Term(index)
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &index, Term: &term, ConfState: s.members()}}, nil
}
