package runner

import (
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

const (
	// arrivalsMax is how many received messages wait for the loop. Further ones wait in their connections.
	arrivalsMax = 64
	// backlogBytesMax is how much may wait for the disk before the loop takes no more messages.
	backlogBytesMax = 16 << 20
	// proposalBytesMax is about the most that one call of Propose gets.
	proposalBytesMax = 1 << 20
	// slowDiskMemory is how long slow syncs lengthen the timeouts, if no further write shows how fast the disk is.
	slowDiskMemory = time.Minute
)

// errTrimWaits makes the node reopen the replica, which drops the write and trims the log.
var errTrimWaits = errors.New(engine.WarningDiskFull + ", and a write that waits for room keeps the log from being trimmed")

// An arrival is a received message, perhaps with a snapshot that is durable or not needed.
type arrival struct {
	node.Message
	snapshot *node.Snapshot
}

// loop is the goroutine that owns the protocol.
type loop struct {
	r          *replica
	n          *node.Node
	membership engine.Membership

	ticket  uint64 // of the record that is being written, or 0
	began   time.Time
	syncs   [2]time.Duration // how long the last records took
	ticked  time.Time
	trimmed uint64 // the index of the snapshot up to which the node has trimmed

	// offered is a snapshot that waits for the end of the writes. Ticks, proposals and later arrivals wait too, so that they do end.
	offered *arrival
	// handover is the last value of r.handover that the node has been told.
	handover *handover

	rounds    []round
	proposals []engine.Proposal
	entries   []engine.Entry

	heard         []time.Time // by protocol.ID
	leaderContact time.Time
	diskWarning   string
}

type round struct {
	number uint64
	*enginekit.ReadRound
}

func newLoop(r *replica, n *node.Node) *loop {
	l := &loop{r: r, n: n, membership: engine.Membership{ID: 1, Committed: true}, heard: make([]time.Time, len(r.store.Members)+1)}
	for _, id := range r.store.Members {
		l.membership.Members = append(l.membership.Members, engine.Member{ID: id})
	}
	return l
}

func (l *loop) run() {
	defer l.end()
	ticker := time.NewTicker(l.r.tick)
	defer ticker.Stop()
	for l.n.Err() == nil {
		arrived := l.r.arrived
		if l.offered != nil || l.n.Backlog() > backlogBytesMax && l.diskWarning == "" {
			arrived = nil
		}
		select {
		case <-l.r.Stopping():
			return
		case <-l.r.wakeUp:
		case a := <-arrived:
			l.step(a)
			for count := len(arrived); count > 0 && l.offered == nil; count-- { // their writes share a sync
				l.step(<-arrived)
			}
		case <-ticker.C:
			l.tick()
		}
		l.checkDisk()
		if a := l.offered; a != nil {
			l.offered = nil
			l.step(*a)
		}
		l.followHandover()
		l.takeRequests()
		l.act()
	}
	l.r.Stop(l.n.Err())
}

// tick makes an election timeout last for at least three syncs of this replica's disk. Its peers' disks are
// probably as slow, and their replies and heartbeats wait for them.
func (l *loop) tick() {
	pause := 3 * min(l.syncs[0], l.syncs[1], l.r.conf.StallAfter) / protocol.ElectionTicks
	isEarly := pause > l.r.tick && time.Since(l.ticked) < pause && time.Since(l.began) < slowDiskMemory
	if l.diskWarning == "" && !isEarly && l.offered == nil {
		l.ticked = time.Now()
		l.n.Tick()
	}
}

func (l *loop) step(a arrival) {
	switch {
	case l.diskWarning != "":
		return
	case a.snapshot != nil && l.n.IsWriting():
		l.offered = new(a)
		return
	case a.snapshot != nil:
		l.n.StepSnapshot(a.Message, *a.snapshot)
	default:
		l.n.Step(a.Message)
	}
	l.heard[a.From] = time.Now()
	if l.n.Status().Leader == a.From {
		l.leaderContact = l.heard[a.From]
	}
}

// checkDisk reports the end of a write to the node, and suspends the node while the disk hangs or is full.
func (l *loop) checkDisk() {
	if l.ticket != 0 && l.r.store.IsDurable(l.ticket) {
		l.ticket, l.syncs = 0, [2]time.Duration{l.syncs[1], time.Since(l.began)}
		l.n.Synced()
	}
	was := l.diskWarning
	switch took := time.Since(l.began); {
	case l.r.store.IsFull():
		l.diskWarning = engine.WarningDiskFull
	case l.ticket != 0 && took >= l.r.conf.StallAfter:
		l.diskWarning = engine.WarningDiskHangs + " for " + took.Round(time.Second).String()
	default:
		l.diskWarning = ""
	}
	if was == "" && l.diskWarning != "" {
		l.r.conf.Logger.Warn("this replica is silent until its disk works again", "cause", l.diskWarning)
	}
	l.r.isSuspended.Store(l.diskWarning != "")
	l.n.Suspend(l.diskWarning != "")
}

// takeRequests gives waiting reads and proposals to a leader. Proposals wait for the current write, and so form a batch.
func (l *loop) takeRequests() {
	if l.leads() {
		if reads := l.r.Reads.TakeIfDue(len(l.rounds)); reads != nil {
			l.rounds = append(l.rounds, round{l.n.Read(), reads})
		}
	}
	if !l.leads() || !l.n.TakesProposals() || l.ticket != 0 || l.offered != nil {
		return
	}
	l.proposals = l.r.Inbox.Take(l.proposals, func(waiting []engine.Proposal) (count int) {
		for bytes := 0; count < len(waiting) && bytes < proposalBytesMax; count++ {
			bytes += len(waiting[count].Data)
		}
		return count
	})
	if len(l.proposals) > 0 {
		l.n.Propose(l.proposals)
		clear(l.proposals)
		l.r.wake() // more may wait, and the protocol may not have written
	}
}

func (l *loop) leads() bool { return l.n.Status().Role == protocol.Leader && l.n.Err() == nil }

// act does what the node has output.
func (l *loop) act() {
	r := l.r
	r.mu.Lock()
	newest, through := r.history.Snapshot, r.history.Trimmed()
	r.mu.Unlock()
	if newest.Index > l.trimmed {
		l.trimmed = newest.Index
		l.n.Trim(newest, through)
	}
	out := l.n.Take()
	if out.KeepFrom != 0 {
		r.store.Trim(out.KeepFrom, l.trimmed)
		if l.ticket != 0 && r.store.IsFull() && time.Since(l.began) > r.tick {
			r.Stop(errTrimWaits)
		}
	}
	if out.Record != nil {
		l.ticket, l.began = r.store.Write(out.Record), time.Now()
	}
	for _, p := range out.Packets {
		if p.Snapshot != nil {
			r.transfers.send(p)
		} else {
			r.links.send(p)
		}
	}
	s := l.status()
	r.mu.Lock()
	r.status = s
	for _, c := range out.Committed {
		r.history.Add(c)
	}
	r.mu.Unlock()
	l.admit(&s)
	l.announce(out.Committed)
	l.answer(&out)
}

// admit opens or closes the queues for requests when the status has changed.
func (l *loop) admit(s *engine.Status) {
	if s.Role == engine.RoleLeader {
		l.r.Inbox.Open()
		l.r.Reads.Open()
	}
	if l.r.NotifyChanged(s) && s.Role != engine.RoleLeader {
		why := l.r.NotLeader(s, "")
		l.r.Inbox.Refuse(why)
		l.r.Reads.Refuse(why)
	}
}

func (l *loop) announce(committed []node.Committed) {
	host := l.r.conf.Host
	for i := range committed {
		c := &committed[i]
		if c.IsSnapshot {
			host.Install(engine.Position(c.Index))
			l.r.wake() // to trim the files
			continue
		}
		if c.Kind != 0 {
			l.entries = append(l.entries, c.Entry())
		}
		if i == len(committed)-1 || committed[i+1].IsSnapshot {
			host.Announce(l.entries, engine.Position(c.Index))
			clear(l.entries)
			l.entries = l.entries[:0]
		}
	}
}

func (l *loop) answer(out *node.Output) {
	l.r.Settle(out.Outcomes, out.OutcomeBytes)
	for _, read := range out.Reads {
		var err error
		if read.Err != nil {
			err = read.Err
		}
		for len(l.rounds) > 0 && l.rounds[0].number <= read.Round {
			l.rounds[0].Finish(read.Position, err)
			l.rounds = l.rounds[1:]
		}
		l.r.wake() // the next round may be due
	}
}

func (l *loop) status() engine.Status {
	shown := l.n.Status()
	s := engine.Status{
		Role: shown.Role, Term: shown.Term, Leader: l.r.nodeOf(shown.Leader), Last: engine.Position(l.n.Last()), Unused: l.n.Last() == 0 && shown.Leader != protocol.None,
		Membership: l.membership, LeaderContact: l.leaderContact, Warning: l.diskWarning, Handed: l.n.IsHanded(),
	}
	if s.Warning == "" && l.r.transfers.refused.Load() > uint64(s.Last) {
		s.Warning = engine.WarningNoRoomForSnapshot
	}
	if s.Role != engine.RoleLeader {
		return s
	}
	for i, member := range l.r.store.Members {
		if id := protocol.ID(i + 1); member != l.r.conf.Self {
			s.Peers = append(s.Peers, engine.PeerProgress{Node: member, Match: engine.Position(l.n.Match(id)), Contact: l.heard[id]})
		}
	}
	return s
}

// end answers all that waits, and shows the replica as stopped.
func (l *loop) end() {
	r := l.r
	r.mu.Lock()
	r.status.Role, r.status.Leader, r.status.Peers, r.status.Warning, r.status.Err = engine.RoleStopped, "", nil, "", r.Failure()
	s := r.status
	r.mu.Unlock()
	l.admit(&s)
	l.n.Abandon(r.WhyStopped())
	out := l.n.Take()
	l.answer(&out)
}
