package vsrengine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// iterate runs one iteration of the loop: new input for the core, then the core's
// output.
func (e *replica) iterate() {
	e.yielded, e.justAnswered, e.unstored = false, false, 0
	ticks, quiet := e.newTicks()
	in := &e.mail
	in.mu.Lock()
	messages, calls := in.messages, in.calls
	durable, sealFailed := in.durable, in.sealFailed
	in.messages, in.calls, in.bytes = e.spareMessages[:0], e.spareCalls[:0], 0
	in.sealFailed = false
	in.mu.Unlock()
	for range quiet {
		e.tick()
	}
	if sealFailed {
		e.core.SealFailed()
	}
	if durable > e.persisted {
		e.persisted = durable
		if e.pace.unsynced && durable >= e.pace.ticket {
			e.pace.synced(time.Now())
		}
		e.observeWrite()
		e.core.Persisted(durable)
		if e.stalled > 0 {
			e.checkDiskStall()
			e.refreshStatus()
		}
	}
	if len(messages) > 0 {
		e.now = time.Now()
	}
	for i := range messages {
		e.step(&messages[i])
		e.stepEarly()
	}
	for range min(ticks, ticksMax) {
		e.tick()
	}
	for _, f := range calls {
		f()
	}
	e.handleOutput()
	e.failPendingIfViewEnded()
	e.askReads()
	e.proposeWaiting()
	e.handleOutput()
	e.updateStatus()
	clear(messages)
	clear(calls)
	e.spareMessages, e.spareCalls = messages, calls
	quiet = min(e.core.QuietTicks(), checkEvery-1-int(e.ticks%checkEvery))
	e.quiet.Store(int32(quiet))
	e.due.Store(e.passed + uint64(quiet) + 1)
	e.updateRest()
}

// newTicks returns the ticks since the last iteration, in two parts. The quiet ticks are the
// first ones, on which the core had nothing to do. The caller must pass them to the core
// before any other input. While the replica rests, newTicks itself tells the core how many
// ticks have passed, and returns 0 for both parts.
func (e *replica) newTicks() (ticks, quiet int) {
	now := e.hub.clock.ticks.Load()
	if e.rests {
		now = e.hub.clock.advance() // the hub may be in a long sleep
		e.passRest(now - e.passed)
		e.passed = now
		return 0, 0
	}
	ticks = int(now - e.passed)
	quiet = min(ticks, int(e.quiet.Load()))
	e.passed = now
	return ticks - quiet, quiet
}

// ticksMax bounds the ticks of one iteration; further ticks are dropped. So after a pause of
// the whole process, the core sees the waiting messages before it suspects the primary.
const ticksMax = 3

// step passes a message to the core, if the sender's hello was accepted.
func (e *replica) step(a *arrival) {
	switch {
	case e.HasStopped():
		return
	case a.connected:
		e.peerOn(a.from).accepted = false // messages on the new connection count only after a hello
		e.core.StopRestingWith(replicaID(a.from))
		return
	case a.hello != nil:
		e.onHello(a.from, a.hello)
		return
	}
	if a.message == nil {
		return
	}
	if !e.accepts(a.from, a.message.From) {
		e.stopIfRemembered(a.message)
		return
	}
	e.peers[a.message.From].noteFetch(a.message)
	if !e.admits(a) {
		return
	}
	if e.conf.Withhold != nil && asksForSnapshot(a.message.Kind) && e.conf.Withhold() {
		return // the peer will ask another replica
	}
	if e.conf.IsFenced != nil && asksForRead(a.message.Kind) && e.conf.IsFenced() {
		return // the backup gives up, and its node forwards the read
	}
	if a.message.Kind == vsr.SnapshotOffer && !e.hasRoomFor(a.message.Snapshot) {
		return // to the core the offer is lost, so it asks again
	}
	if a.message.From == e.where.Primary && onlyFromPrimary(a.message.Kind) {
		e.primaryContact = e.now
	}
	// Another message may have begun that view change here already. A primary that was never heard has only restarted.
	if a.message.Kind == vsr.HandOver && !e.primaryContact.IsZero() {
		e.handedOver = max(e.handedOver, a.message.Target)
	}
	if a.message.Kind == vsr.StartView && e.where.Phase == vsr.Retired && a.message.Members != nil {
		e.greetVoters(a.message.Members)
	}
	e.keepIfEarly(a)
	e.core.Step(a.message)
}

func asksForSnapshot(k vsr.Kind) bool { return k == vsr.GetSnapshot || k == vsr.GetChunk }

func asksForRead(k vsr.Kind) bool { return k == vsr.GetReadOp || k == vsr.CheckView }

// onlyFromPrimary reports whether only the primary of a view sends messages of this kind.
// Such a message shows that its sender still leads. Messages of other kinds do not: a
// primary that has restarted in memory mode has lost its log and no longer leads, but may
// send them.
func onlyFromPrimary(k vsr.Kind) bool {
	return k == vsr.Prepare || k == vsr.Commit || k == vsr.StartView || k == vsr.NewState
}

func (e *replica) tick() {
	e.now = time.Now()
	e.ticks++
	e.core.Tick()
	if e.ticks%checkEvery == 0 {
		e.checkPeriodically()
	}
}

// checkEvery is the interval of checkPeriodically, in ticks.
const checkEvery = 5

// checkPeriodically checks for changes that no event reports.
func (e *replica) checkPeriodically() {
	if gone := e.conf.Gone; gone != nil && e.where.Primary != 0 && e.where.Primary != e.id {
		if node, ok := e.nodes[e.where.Primary]; ok && gone(node) {
			if e.trace != nil {
				e.trace.onDoubt("learns from gossip that the primary has failed", e.primaryContact)
			}
			e.core.Doubt(e.where.Primary)
		}
	}
	was := e.stalled
	e.checkDiskStall()
	switch {
	case e.stalled > 0 || was > 0 || e.ticks%refreshEvery == 0:
		e.refreshStatus()
	case e.leading:
		peers := e.progress()
		e.mu.Lock()
		e.status.Peers = peers
		e.mu.Unlock()
	}
}

// observeWrite adapts the timeouts to a write of whose end the core does not know yet.
func (e *replica) observeWrite() {
	e.writes.Observe(time.Duration(e.core.PendingTicks()) * tick)
	e.core.SetDiskTicks(int(e.writes.Expected()/tick), int(e.writes.Limit(e.set.stallAfter)/tick))
}

// checkDiskStall sets e.stalled to the age of the oldest unfinished write, or to 0 if
// that age is below the limit.
func (e *replica) checkDiskStall() {
	_, oldest := e.journal.Queued()
	e.stalled = 0
	if age := e.now.Sub(oldest); !oldest.IsZero() && age >= e.writes.Limit(e.set.stallAfter) {
		e.stalled = age
	}
}

// refreshEvery is how often, in ticks, the whole status is recomputed.
const refreshEvery = 50

// handleOutput carries out the core's output, in the order that vsr.Output requires,
// until the core has no more.
func (e *replica) handleOutput() {
	for {
		out := e.core.Take()
		if out.IsEmpty() {
			return
		}
		if e.trace != nil {
			e.trace.onOutput(out, e.silence())
		}
		if len(out.Persist) > 0 {
			e.persist(out.Persist)
		}
		e.sendAll(out.Send)
		e.sendAll(out.Promise)
		if out.Install != nil {
			e.install(out.Install)
		}
		e.apply(out.Apply)
		e.decide(out.Reads)
	}
}

func (e *replica) persist(writes []vsr.Write) {
	e.journal.Append(writes)
	e.queued = writes[len(writes)-1].Ticket
	for i := range writes {
		if w := &writes[i]; w.Kind == vsr.WriteTrim {
			e.applied.trim(w.Op)
			e.trimSnapshots(w)
		}
	}
}

// sendAll queues messages for their receivers, and then starts to send them.
func (e *replica) sendAll(messages []vsr.Message) {
	if len(messages) == 0 || e.HasStopped() {
		return // a stopped replica must stay silent
	}
	for i := range messages {
		m := &messages[i]
		if m.Kind == vsr.GetState && len(e.held) > 0 {
			continue // the missing entries are probably among those that wait for room
		}
		if l := e.linkTo(m.To); l != nil {
			l.send(e, m)
		}
	}
	for i := range messages {
		if l := e.linkTo(messages[i].To); l != nil {
			l.control.trySend()
		}
	}
}

// apply passes committed entries to the host. An entry whose body is only in the
// journal waits until the body is read, and so do all entries after it.
func (e *replica) apply(entries []vsr.Entry) {
	if k := len(entries); k > 0 {
		e.appliedThrough = entries[k-1].Next() - 1
		e.journal.SetExecuted(e.core.Executed())
	}
	n := 0
	if len(e.backlog) == 0 {
		for n < len(entries) && !entries[n].InJournal() {
			n++
		}
		e.announce(entries[:n])
	}
	if n < len(entries) {
		e.backlog = append(e.backlog, entries[n:]...)
		e.readBacklog()
	}
}

// announce passes entries with their bodies to the host, and reports the outcomes of the
// entries that this replica has proposed.
func (e *replica) announce(entries []vsr.Entry) {
	if len(entries) == 0 {
		return
	}
	e.applied.add(entries)
	e.entries, e.outcomes = e.entries[:0], e.outcomes[:0]
	bytes := 0
	for i := range entries {
		x := &entries[i]
		var err error
		if e.entries, err = unbatch(x, e.entries); err != nil {
			e.Inbox.Settle(e.outcomes, bytes) // report the outcomes so far; when the loop has stopped, failPending reports the others
			e.Stop(fmt.Errorf("op %d: %w", x.Op, err))
			return
		}
		if b, ours := e.pending.settle(x.Op); ours {
			e.pace.flight.Add(time.Since(b.at))
			bytes += b.bytes
			e.outcomes = b.appendOutcomes(engine.Position(x.First), e.outcomeOf(x), e.outcomes)
			e.pending.recycle(b)
		}
	}
	if through := engine.Position(entries[len(entries)-1].Next() - 1); through > e.announced && !e.Inbox.IsMuted() {
		e.announced = through
		e.host.Announce(e.entries, through)
	}
	if n := len(e.outcomes); n > 0 {
		if e.answered, e.justAnswered = n, true; n > 1 {
			e.unanswered = e.Inbox.Held() - n
		}
	}
	e.Inbox.Settle(e.outcomes, bytes)
	clear(e.entries)
	e.answerReads()
}

// outcomeOf returns the outcome of the batch that this replica proposed for an op, now
// that the op is committed. If the committed entry has the view of the proposal, it is
// this batch, because only one primary assigns ops in a view. Otherwise another entry
// has replaced the batch.
func (e *replica) outcomeOf(x *vsr.Entry) error {
	if x.View == e.pending.view {
		return nil
	}
	return e.superseded
}

// install tells the host to start from a snapshot of another replica.
func (e *replica) install(s *vsr.Snapshot) {
	e.backlog = nil
	e.backlogGen++ // the result of the read under way is obsolete
	e.failPending()
	e.applied.restart(s.Header.Op, s.Next)
	e.keptSnapshots = append(e.keptSnapshots[:0], *s)
	e.snapshots.Store(s)
	e.appliedThrough = s.Next - 1
	e.counts.installs.Add(1)
	if at := engine.Position(s.Next - 1); at > e.announced && !e.Inbox.IsMuted() {
		e.announced = at
		e.host.Install(at)
	}
	e.answerReads()
}

// failPendingIfViewEnded fails the pending proposals if their view has ended or its
// primary has lost its quorum. These proposals may never be decided, so callers must not
// wait.
func (e *replica) failPendingIfViewEnded() {
	if e.pending.len() == 0 {
		return
	}
	if w := e.core.Where(); w.View != e.pending.view || !w.Serving {
		e.failPending()
	}
}

// failPending reports every pending proposal as "may have happened".
func (e *replica) failPending() {
	e.outcomes = e.outcomes[:0]
	bytes := 0
	for e.pending.len() > 0 {
		b := e.pending.batches[0]
		e.pending.pop()
		bytes += b.bytes
		e.outcomes = b.appendOutcomes(0, e.maybe, e.outcomes)
	}
	e.Inbox.Settle(e.outcomes, bytes)
}

// onDamage reports an unreadable entry to the core, and then calls the journal's method Told for
// the entry. A vsr.WriteHeal allows the journal to delete all damaged records for which Told was
// called before. The core may already have output a WriteHeal without knowing of this damage. So
// onDamage handles the core's earlier output first.
func (e *replica) onDamage(op vsr.Op, sum vsr.Checksum) {
	e.handleOutput()
	e.core.Damaged(op, sum)
	e.journal.Told(op, sum)
	if newest := e.snapshots.Load(); newest != nil && op <= newest.Header.Op {
		e.applied.trim(op + 1) // the core does not repair an entry whose effect is in a snapshot
	}
}

// readBacklog starts reading the next bodies for the host, unless a read is under way.
func (e *replica) readBacklog() {
	if e.reading || len(e.backlog) == 0 {
		return
	}
	e.reading = true
	n, bytes := 0, 0
	for n < len(e.backlog) && n < backlogEntries && bytes < backlogBytes {
		bytes += int(e.backlog[n].Size)
		n++
	}
	gen, piece := e.backlogGen, slices.Clone(e.backlog[:n])
	e.background.Go(func() {
		read, err := e.journal.Fill(piece)
		e.enqueue(func() { e.backlogRead(gen, piece[:read], err) })
	})
}

const (
	backlogEntries = 4096
	backlogBytes   = 4 << 20
)

// backlogRead handles entries read from the journal. If the next entry is damaged, the
// core repairs it, and then outputs it again with all entries after it.
func (e *replica) backlogRead(gen uint64, read []vsr.Entry, err error) {
	e.reading = false
	if gen == e.backlogGen {
		var next vsr.Entry
		if len(read) < len(e.backlog) {
			next = e.backlog[len(read)]
		}
		e.announce(read)
		e.backlog = e.backlog[len(read):]
		if err != nil && next.Op != 0 && !errors.Is(err, journal.ErrClosed) {
			e.log.Warn("an entry cannot be read; it will be fetched from another replica", "op", next.Op, "err", err)
			e.backlog = nil
			e.backlogGen++
			e.onDamage(next.Op, next.Checksum)
			e.core.Reapply(next.Op)
			e.handleOutput()
		}
	}
	if len(e.backlog) == 0 {
		e.backlog = nil
	}
	e.readBacklog()
}
