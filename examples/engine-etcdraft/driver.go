package etcdraft

import (
	"fmt"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// inputs are messages and function calls that other goroutines queue for the loop.
type inputs struct {
	mu           sync.Mutex
	messages     []*pb.Message
	messageBytes int // of the messages from other replicas
	calls        []func()
}

// inputBytesMax limits the messages that wait for the loop. Further messages are dropped, since
// raft repeats those that matter.
const inputBytesMax = 64 << 20

// loopState is used only by the goroutine that owns raft (method run).
type loopState struct {
	node             *raft.RawNode
	last             uint64               // index of raft's last entry; up to date after each call of handleReady
	term             uint64               // the term in which this replica leads; 0 if it does not lead
	ready            uint64               // the newest term with a committed entry
	handedTerm       uint64               // the term in which the previous leader has asked this replica to campaign
	transferring     bool                 // proposals wait until leadership has moved
	transferTo       engine.NodeID        // the target; empty for the best voter
	stalled          time.Duration        // how long a write has been hanging, or 0
	memberships      []engine.Membership  // since the newest snapshot, by rising ID
	inflight         []inflight           // proposals of this term that are not committed yet
	changeInProgress *pendingChange       // nil if there is none
	changeDone       *pendingChange       // answered once Status shows the change, and its commit is durable
	reading          *enginekit.ReadRound // the round of reads that raft is confirming
	contacts         map[uint64]time.Time // when each replica was last heard from
	heard            time.Time            // when the leader was last heard from
	arrived          *snapshot            // waits for raft to install it; see receiveSnapshot
	entries          []engine.Entry
	batch            []engine.Proposal
	outcomes         []engine.Outcome
}

func (e *replica) wake() {
	select {
	case e.wakeUp <- struct{}{}:
	default:
	}
}

// runInLoop makes the loop run f, unless the loop stops first.
func (e *replica) runInLoop(f func()) {
	e.in.mu.Lock()
	e.in.calls = append(e.in.calls, f)
	e.in.mu.Unlock()
	e.wake()
}

// callLoop makes the loop run f, and waits until f has returned. ErrStopped means that f did
// not run.
func (e *replica) callLoop(f func()) error {
	if err := e.CheckRunning(); err != nil {
		return err
	}
	done := make(chan struct{})
	e.runInLoop(func() { f(); close(done) })
	select {
	case <-done:
		return nil
	case <-e.loopDone:
	}
	select {
	case <-done:
		return nil
	default:
		return e.WhyStopped()
	}
}

// run is the loop: the one goroutine that owns raft.
func (e *replica) run() {
	defer close(e.loopDone)
	ticker := time.NewTicker(e.set.heartbeat)
	defer ticker.Stop()
	for {
		tick := false
		select {
		case <-e.wakeUp:
		case <-ticker.C:
			tick = true
		case <-e.Stopping():
			return
		}
		if err := e.turn(tick); err != nil {
			e.Stop(err)
			return
		}
	}
}

// turn passes all new inputs to raft and does what raft then asks for.
func (e *replica) turn(tick bool) (err error) {
	defer catchPanic(&err)
	in := &e.in
	in.mu.Lock()
	messages, calls := in.messages, in.calls
	in.messages, in.calls, in.messageBytes = nil, nil, 0
	in.mu.Unlock()
	if tick || e.loop.stalled > 0 {
		e.checkDisk()
	}
	if tick && e.loop.stalled == 0 {
		e.loop.node.Tick()
	}
	for _, m := range messages {
		e.step(m)
	}
	e.handleReady()
	for _, f := range calls {
		f()
	}
	e.handleReady()
	e.feed()
	e.tryTransfer()
	e.askReads()
	e.handleReady()
	e.publishStatus()
	if c := e.loop.changeDone; c != nil {
		e.queueWrite(write{Message: &pb.Message{}, change: c})
		e.loop.changeDone = nil
	}
	return nil
}

// step passes a message to raft. A message for another replica is a response that had to wait
// for a disk write. step sends it now.
func (e *replica) step(m *pb.Message) {
	own := m.GetFrom() == e.id || raft.IsLocalMsgTarget(m.GetFrom())
	switch {
	case m.GetTo() != e.id:
		e.send(m)
		return
	case !own && e.loop.stalled > 0:
		return // this replica can neither vote nor acknowledge entries while its disk hangs
	case !own:
		e.loop.contacts[m.GetFrom()] = time.Now()
	case m.GetType() == pb.MsgStorageAppendResp && m.GetSnapshot() != nil:
		e.installed()
	}
	if m.GetType() == pb.MsgTimeoutNow {
		e.loop.handedTerm = m.GetTerm() + 1
	}
	if err := e.loop.node.Step(m); err != nil {
		e.log.Debug("raft did not take a message", "type", m.GetType(), "err", err)
	}
}

// handleReady does what raft asks for, until raft asks for nothing more.
func (e *replica) handleReady() {
	for e.loop.node.HasReady() {
		rd := e.loop.node.Ready()
		if !raft.IsEmptySnap(rd.Snapshot) {
			e.loop.last = rd.Snapshot.GetMetadata().GetIndex()
		}
		if n := len(rd.Entries); n > 0 {
			e.loop.last = rd.Entries[n-1].GetIndex()
		}
		for _, m := range rd.Messages {
			switch m.GetTo() {
			case raft.LocalAppendThread:
				e.store(m)
			case raft.LocalApplyThread:
				e.apply(m)
			default:
				e.send(m)
			}
		}
		e.answerReads(rd.ReadStates)
		e.updateLeadership()
	}
}

// updateLeadership notices the start or end of this replica's leadership.
func (e *replica) updateLeadership() {
	var term uint64
	if s := e.loop.node.BasicStatus(); s.RaftState == raft.StateLeader && e.loop.stalled == 0 {
		term = s.GetTerm()
	}
	if term == e.loop.term {
		return
	}
	if e.loop.term != 0 {
		e.endLeadership(e.notLeader("leadership was lost"))
	}
	e.loop.term, e.loop.transferring = term, false
}

// apply passes committed entries to the host. It also carries out changes of the membership.
func (e *replica) apply(m *pb.Message) {
	l := &e.loop
	l.entries = l.entries[:0]
	for _, x := range m.GetEntries() {
		if entry, ok := entryFrom(x); ok {
			l.entries = append(l.entries, entry)
		} else if x.GetType() != pb.EntryNormal {
			e.applyChange(x)
		}
		l.ready = x.GetTerm()
	}
	through := m.GetEntries()[len(m.GetEntries())-1].GetIndex()
	e.applied.Store(through) // before Announce, since the host may read the entries at once
	e.host.Announce(l.entries, engine.Position(through))
	clear(l.entries)
	e.committed(through)
	for _, r := range m.GetResponses() {
		e.step(r)
	}
}

// entryFrom converts a log entry to the framework's type. It returns false for entries that
// only raft itself uses.
func entryFrom(x *pb.Entry) (engine.Entry, bool) {
	data := x.GetData()
	if x.GetType() != pb.EntryNormal || len(data) == 0 {
		return engine.Entry{}, false
	}
	return engine.Entry{
		Position: engine.Position(x.GetIndex()), Term: engine.Term(x.GetTerm()), Kind: engine.Kind(data[0]), Data: data[1:],
	}, true
}

func (e *replica) applyChange(x *pb.Entry) {
	var c pb.ConfChange
	if err := proto.Unmarshal(x.GetData(), &c); err != nil {
		panic(fmt.Sprintf("the change of membership at position %d cannot be read: %v", x.GetIndex(), err))
	}
	e.loop.node.ApplyConfChange(&c)
	next := engine.Membership{ID: x.GetIndex(), Committed: true, Members: applyTo(e.membership().Members, &c)}
	e.loop.memberships = append(e.loop.memberships, next)
	e.net.learnNames(next)
}

func (e *replica) membership() (m engine.Membership) {
	if n := len(e.loop.memberships); n > 0 {
		m = e.loop.memberships[n-1]
	}
	return m
}
