package vsr

import "math"

// The candidate is the new primary during a view change: it collects DoViewChanges,
// chooses a log and sends StartView.

func onDoViewChange(r *Replica, m *Message, p *peer) {
	if m.View < r.view {
		r.drop(NoteEarlierView)
		r.offerStartView(m)
		return
	}
	if m.View > r.view {
		r.followToView(m, p)
		if m.View != r.view {
			return
		}
		p = r.peer(m.From)
	}
	switch {
	case r.phase == Normal:
		r.drop(NoteUnwanted)
		r.offerStartView(m)
	case p == nil || p.Role != Voter:
		r.drop(NoteNotMember)
	case !r.isPrimary():
		r.drop(NoteConflict) // impossible: all replicas agree on the primary of a view
	case p.log != nil:
		r.drop(NoteDuplicateLog)
		r.tryBeginView()
	default:
		p.log = m.Log
		r.tryBeginView()
	}
}

// logChoice is the log that a candidate chooses from a quorum of DoViewChanges.
type logChoice struct {
	logs     [VotersMax]*Log
	from     [VotersMax]ID
	n        int
	view     View // the highest LogView
	begin    Op   // the head when that view began; higher ops were first prepared in it
	head     Op
	commit   Op
	headers  []Header // headers of the last ops up to head; a header with a zero Checksum is unknown
	unproven Op       // an op that is in no received log, but cannot be cut yet: too few voters deny it; 0 if there is none

	// Below this op, a header needs the checksum chain, or a log that knows it to be committed. The
	// entries above a gap may be from a snapshot of a later view, and those below it superseded.
	chainedBelow Op
}

// tryBeginView begins the view if the DoViewChanges received suffice.
func (r *Replica) tryBeginView() {
	if r.phase != ViewChange || !r.isPrimary() || r.recordTicket > r.durable && !r.volatileView() {
		return
	}
	c := logChoice{}
	c.add(r.id, r.vc.log)
	for i := range r.peers {
		if p := &r.peers[i]; p.log != nil && p.Role == Voter {
			c.add(p.ID, p.log)
		}
	}
	if c.n < quorum(len(r.voters)) {
		return
	}
	if r.cannotStore() && len(r.voters) > 1 {
		r.declineView()
		return
	}
	if !c.choose(r) {
		return
	}
	if c.unproven != 0 || r.contradictsChoice(&c) || c.head < c.commit {
		return // wait for more DoViewChanges
	}
	if r.needsSnapshotFirst(c.head, c.mostComplete()) || !r.resolveHead(&c) || r.tryForfeit(&c) {
		return
	}
	r.beginView(&c)
}

func (c *logChoice) add(id ID, l *Log) {
	c.logs[c.n], c.from[c.n] = l, id
	c.n++
}

// mostComplete returns the sender of the log with the highest contiguous op.
func (c *logChoice) mostComplete() ID {
	id, most := c.from[0], c.logs[0].Contiguous
	for i, l := range c.logs[:c.n] {
		if l.Contiguous > most {
			id, most = c.from[i], l.Contiguous
		}
	}
	return id
}

// choose takes the log of the highest LogView. It cuts the ops that enough voters (see
// nackQuorum) never acknowledged (D8). It returns false if more DoViewChanges are needed
// first.
func (c *logChoice) choose(r *Replica) bool {
	var latest View
	for _, l := range c.logs[:c.n] {
		latest = max(latest, l.LogView)
	}
	if r.precedesRecovery(latest) {
		c.emptySuperseded(Op(r.cfg.PipelineMax))
		return c.chooseForRecovery(r)
	}
	c.view = latest
	c.begin = math.MaxUint64
	p := Op(r.cfg.PipelineMax)
	for _, l := range c.logs[:c.n] {
		if l.LogView == c.view {
			c.head = max(c.head, l.Head)
			c.begin = min(c.begin, l.Begin)
		}
		// In every view, op n is prepared only after op n-p was committed (p is
		// PipelineMax). So the length of each log proves commits, even if the log is of
		// an earlier view.
		c.commit = max(c.commit, l.Commit, l.Snapshot, l.Head-min(l.Head, p))
	}
	if c.head < c.commit {
		return true
	}
	c.chainedBelow = c.commit
	low := c.describe(p)
	c.commit = 0
	for _, l := range c.logs[:c.n] {
		c.commit = max(c.commit, l.Head-min(l.Head, p))
		if c.agrees(l, low, r.view.Epoch()) || r.cfg.Defect == DefectLaterCommit {
			c.commit = max(c.commit, l.Commit, l.Snapshot)
		}
	}
	c.cutDenied(r, low)
	return true
}

// agrees reports whether the chosen log has the entries that a log knows to be committed. It may not
// if the sender has installed a snapshot of a later view than the candidate's (A32). The candidate's
// view can then commit nothing, and the sender's commit must not make it execute other entries.
func (c *logChoice) agrees(l *Log, low Op, epoch uint64) bool {
	commit := l.Commit
	if l.LogView.Epoch() != epoch {
		commit = l.Applied // l.Commit may be from the new epoch, whose entries the sender does not have yet
	}
	for op := low; op <= min(max(commit, l.Snapshot), c.head); op++ {
		want := c.checksum(op, low)
		if h, claim := l.at(op); h != nil && claim&Linked != 0 && want != 0 && h.Checksum != want {
			return false
		}
	}
	return true
}

// emptySuperseded replaces a survivor's log by an empty one, if another survivor's snapshot shows that
// a later view has replaced its uncommitted entries. That snapshot's holder may have the lower LogView (A32).
func (c *logChoice) emptySuperseded(p Op) {
	for i, l := range c.logs[:c.n] {
		for _, other := range c.logs[:c.n] {
			last, _ := other.at(other.Snapshot)
			h, claim := l.at(other.Snapshot)
			if last != nil && h != nil && claim&Linked != 0 && h.Checksum != last.Checksum && h.Op > l.heldCommit(p) {
				c.logs[i] = &Log{First: 1}
			}
		}
	}
}

// checksum returns the checksum of an op in the chosen log, or 0 if it is unknown.
func (c *logChoice) checksum(op, low Op) Checksum {
	sum := c.headers[op-low].Checksum
	if sum == 0 && op < c.head {
		return c.headers[op-low+1].Parent
	}
	return sum
}

// describe finds the headers of the chosen log's last ops. It returns the op of the
// first header.
func (c *logChoice) describe(p Op) (low Op) {
	low = max(c.head-min(c.head, p), 1)
	if c.head == 0 {
		return low
	}
	c.headers = make([]Header, c.head-low+1)
	var above Checksum
	for i := len(c.headers) - 1; i >= 0; i-- {
		op := low + Op(i)
		c.headers[i] = c.canonical(op, above)
		above = c.headers[i].Parent
	}
	return low
}

// canonical returns the header of an op in the chosen log. The parameter "want" is the
// header's checksum, which the next op names as its parent, or zero if it is unknown.
// The logs of the highest LogView are searched first. A header in another log counts only if
// it has the checksum "want". If "want" is zero, it counts only if the log's sender has
// applied the op. If no log shows the header, the result has only the op.
func (c *logChoice) canonical(op Op, want Checksum) Header {
	for _, l := range c.logs[:c.n] {
		if l.LogView != c.view {
			continue
		}
		certain := op >= c.chainedBelow || op <= l.Commit
		if h, claim := l.at(op); h != nil && claim&Linked != 0 && (want == 0 && certain || h.Checksum == want) {
			return *h
		}
	}
	for _, l := range c.logs[:c.n] {
		if h, claim := l.at(op); h != nil && (want != 0 && h.Checksum == want || want == 0 && claim&Linked != 0 && op <= l.Applied) {
			return *h
		}
	}
	return Header{Op: op}
}

// cutDenied checks the uncommitted ops in ascending order. If enough voters (see
// nackQuorum) never had an op, this op and all above are removed. If too few voters deny
// the op, but no received log has it either, cutDenied sets c.unproven.
func (c *logChoice) cutDenied(r *Replica, low Op) {
	nackNeed := nackQuorum(len(r.voters))
	if r.cfg.Defect == DefectNackTooFew {
		nackNeed = 1
	}
	for op := max(c.commit+1, low); op <= c.head; op++ {
		want := c.checksum(op, low)
		nacks := 0
		if x := c.onlyEntry(op, low); want == 0 && x != nil && c.countDenyingOthers(op) >= nackNeed {
			c.headers[op-low] = *x // either this entry is the right one, or the op may be cut: keeping the entry is safe in both cases
			continue
		}
		for _, l := range c.logs[:c.n] {
			if l.nacks(op, want, r.cfg.Defect) || want == 0 && op > c.begin && l.holdsOlder(op, c.view) {
				nacks++
			}
		}
		switch {
		case nacks >= nackNeed && !r.entryPrecedesRecovery(&c.headers[op-low]):
			c.head = op - 1
			c.headers = c.headers[:op-low]
			return
		case !c.heldByAny(op, want):
			c.unproven = op
			return
		}
	}
}

// nacks reports whether the log proves that its sender never acknowledged the entry. A
// damaged journal proves nothing (D8).
func (l *Log) nacks(op Op, want Checksum, d Defect) bool {
	if op <= l.Snapshot {
		return false
	}
	h, claim := l.at(op)
	other := h != nil && claim&Present != 0 && (want != 0 && h.Checksum != want)
	if !l.Intact {
		return d == DefectNackBesideDamage && other
	}
	switch {
	case op > l.Head:
		return true
	case h == nil:
		return false
	case claim&Present == 0:
		return true
	}
	return other
}

// onlyEntry returns the header of the only entry that the received logs have for an op. It is
// used if the op's checksum in the chosen log is unknown. It returns nil if the logs have
// several entries, or if the entry does not follow the previous entry of the chosen log.
func (c *logChoice) onlyEntry(op, low Op) *Header {
	if op == low || c.headers[op-1-low].Checksum == 0 {
		return nil
	}
	var x *Header
	for _, l := range c.logs[:c.n] {
		h, claim := l.at(op)
		if h == nil || claim&Present == 0 {
			continue
		}
		if x != nil && x.Checksum != h.Checksum {
			return nil
		}
		x = h
	}
	if x == nil || x.Parent != c.headers[op-1-low].Checksum {
		return nil
	}
	return x
}

// countDenyingOthers counts the senders whose logs prove that the sender acknowledged no
// entry at this op, except perhaps the entry that onlyEntry returns.
func (c *logChoice) countDenyingOthers(op Op) int {
	n := 0
	for _, l := range c.logs[:c.n] {
		if h, _ := l.at(op); l.Intact && op > l.Snapshot && (h != nil || op > l.Head) {
			n++
		}
	}
	return n
}

// holdsOlder reports whether the log proves that its sender never had the given view's
// entry at an op: the journal is intact, and its entry at this op is of an earlier view.
// Call it only for an op that was first prepared in the given view (A24).
func (l *Log) holdsOlder(op Op, view View) bool {
	h, claim := l.at(op)
	return l.Intact && op > l.Snapshot && h != nil && claim&Present != 0 && h.View != view
}

// resolveHead looks for the header of the chosen log's last op. The view needs that header:
// StartView contains it, and the next op needs its checksum. If the header is not known yet,
// resolveHead returns false, and tickCandidate asks the other voters for it.
func (r *Replica) resolveHead(c *logChoice) bool {
	if c.head == 0 {
		return true
	}
	n := len(c.headers)
	if n > 0 && c.headers[n-1].Checksum != 0 {
		return true
	}
	want := Checksum(0)
	if full := c.headers[:cap(c.headers)]; n < len(full) {
		want = full[n].Parent
	}
	var found *Header
	switch s := r.log.find(c.head); {
	case r.vc.headRequest.got != nil && r.vc.headRequest.op == c.head && (want == 0 || r.vc.headRequest.got.Checksum == want):
		found = r.vc.headRequest.got
	case s != nil && want != 0 && s.Checksum == want:
		found = &s.Header
	default:
		found = r.header(c.head)
	}
	if found == nil {
		if n := &r.vc.headRequest; n.op != c.head || n.sum != want {
			r.vc.headRequest = headerRequest{op: c.head, sum: want, nonce: r.nonce()}
		}
		return false
	}
	if n == 0 {
		c.headers = []Header{*found}
	} else {
		c.headers[n-1] = *found
	}
	return true
}

// tryForfeit returns true if this replica must not begin the view now (D9). If another voter has a
// much better log, this replica gives up the view in favour of that voter, but at most once before
// a view begins. If the received logs together lack committed entries, this replica first installs
// a snapshot.
func (r *Replica) tryForfeit(c *logChoice) bool {
	mine := r.contiguous()
	if mine >= c.head {
		return false
	}
	best, bestID := mine, ID(0)
	for i, l := range c.logs[:c.n] {
		if l.Contiguous > best {
			best, bestID = l.Contiguous, c.from[i]
		}
	}
	whole := c.reach(r.id, mine, (*Log).contiguous) >= c.commit
	if whole && best <= mine+Op(r.cfg.LagOpsMax) {
		return false
	}
	if bestID != 0 && r.vc.forfeits == 0 {
		r.vc.forfeits++
		r.handOver(r.nextViewOf(bestID))
		return true
	}
	if whole || c.reach(r.id, mine, (*Log).head) >= c.commit {
		return false // the logs together may have every entry: this replica fetches those that it lacks after the view has begun
	}
	for _, l := range c.logs[:c.n] {
		r.vc.installing = r.vc.installing || l.Snapshot > mine
	}
	return r.vc.installing
}

// reach returns the op up to which a replica can complete its log from the other received
// logs, if it has every entry up to the given op. Each other log l supplies the entries from
// l.First to end(l).
func (c *logChoice) reach(id ID, op Op, end func(*Log) Op) Op {
	for range c.n {
		for i, l := range c.logs[:c.n] {
			if c.from[i] != id && l.First <= op+1 {
				op = max(op, end(l))
			}
		}
	}
	return op
}

func (l *Log) contiguous() Op { return l.Contiguous }
func (l *Log) head() Op       { return l.Head }

// tickCandidate repeats the candidate's requests. While the candidate makes progress, it
// tells the other replicas, so that they keep waiting.
func (r *Replica) tickCandidate() {
	if !r.isPrimary() {
		return
	}
	if n := &r.vc.headRequest; n.op != 0 && n.got == nil {
		r.sendToVoters(Message{Kind: GetEntries, View: r.view, Op: n.op, Checksum: n.sum, Seq: 1, Nonce: n.nonce})
	}
	if r.vc.installing && r.fetch.snapshot == nil {
		r.sendToVoters(Message{Kind: GetSnapshot, View: r.view, Op: r.applied})
	}
	got := r.contiguous() + Op(r.fetch.offset>>10)
	if got > r.vc.contiguous {
		if r.vc.contiguous != 0 {
			r.vc.since = r.now
			r.sendToVoters(Message{Kind: Progress, View: r.view, Op: got})
		}
		r.vc.contiguous = got
	}
}

func onProgress(r *Replica, m *Message, _ *peer) {
	if m.View != r.view || m.From != r.primary() {
		r.drop(NoteEarlierView)
		return
	}
	if m.Op <= r.vc.contiguous {
		r.drop(NoteUnwanted)
		return
	}
	r.vc.contiguous = m.Op
	r.vc.since = r.now
}

// beginView makes the chosen log the log of this view. StartView is sent once the view
// record is durable (D3 b). This replica may still have only the headers of some
// entries.
func (r *Replica) beginView(c *logChoice) {
	r.leaveView()
	r.vc.viewBegan()
	r.withdrawSuspicion() // it may have asked for a higher view than this one
	r.commit = max(r.commit, c.commit)
	r.adoptLog(c.headers, c.head)
	r.prim.startHead, r.beginHead = c.head, c.head
	r.enterNormal()
	if r.started() {
		r.broadcastStartView()
	}
}

// enterNormal enters Normal in the current view and writes a record that describes the
// view's first log.
func (r *Replica) enterNormal() {
	r.phase = Normal
	r.logView, r.disputed = r.view, 0
	r.ack = min(r.commit, r.log.head)
	r.rememberCommitted(r.ack) // the commit may be from a snapshot of a later view, and a view in between may lack the entry
	r.backup.heardAt = r.now
	r.backup.suspectAfter = r.suspectTicks()
	if !r.cfg.Memory || r.recordEpoch != r.members.Epoch {
		r.writeRecord(r.describeLog())
		switch r.cfg.Defect {
		case DefectLogViewVolatile:
			r.unwriteRecord()
		case DefectLogViewEarly:
			r.recordWithoutLog()
		}
	}
	r.applyCommitted()
}

// broadcastStartView tells all members that the view has begun.
func (r *Replica) broadcastStartView() {
	r.prim.startViewSent = true
	r.prim.stalledSince = r.now
	for i := range r.peers {
		r.peers[i].answeredAt = r.now // nobody could answer while the view's record was being written
		r.sendStartView(r.peers[i].ID, Nonce{})
	}
	r.prim.heartbeatAt = r.now
	r.advance()
}
