package vsr_test

import (
	"fmt"
	"reflect"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// properties checks what must hold in every script, from its beginning to its end, also
// across crashes. Each property has one method, which TestPropertiesFire tests
// separately.
type properties struct {
	primaries    map[vsr.View]vsr.ID     // the replica that acted as primary
	prepared     map[viewOp]vsr.Checksum // the entry of each op, by the view in the entry's header
	logs         map[viewOp]vsr.Checksum // the entry of each op, by the view of the message that contained it
	linked       map[viewOp]vsr.Checksum // the entry of each op, by the log_view of the DoViewChange that named it
	headers      map[vsr.Checksum]vsr.Header
	history      []vsr.Header // applied by any replica; history[i] is op i+1
	acked        []acked
	votes        map[voteOf]*vsr.Log
	status       map[vsr.ID]vsr.Status
	records      map[vsr.ID]vsr.Record
	durableViews map[vsr.ID]vsr.View              // the highest view that was ever durable
	holders      map[vsr.Checksum]map[vsr.ID]bool // the replicas that ever held an entry durably
	reads        map[uint64]vsr.Op                // by token: the lowest read index that is correct
	seed         uint64
	ns           names

	void   bool // a disk was rolled back, which is outside the fault model: nothing is promised any more
	broken []string
}

type viewOp struct {
	view vsr.View
	op   vsr.Op
}

type voteOf struct {
	id   vsr.ID
	view vsr.View
}

// acked is an entry applied by a primary, which then answers its client.
type acked struct {
	vsr.Header
	in vsr.View
}

func newProperties(ns names) *properties {
	return &properties{
		primaries: map[vsr.View]vsr.ID{}, prepared: map[viewOp]vsr.Checksum{}, logs: map[viewOp]vsr.Checksum{},
		linked: map[viewOp]vsr.Checksum{}, headers: map[vsr.Checksum]vsr.Header{}, votes: map[voteOf]*vsr.Log{},
		status: map[vsr.ID]vsr.Status{}, records: map[vsr.ID]vsr.Record{}, durableViews: map[vsr.ID]vsr.View{},
		holders: map[vsr.Checksum]map[vsr.ID]bool{}, reads: map[uint64]vsr.Op{}, ns: ns,
	}
}

func (p *properties) fail(property, format string, args ...any) {
	if !p.void {
		p.broken = append(p.broken, property+": "+fmt.Sprintf(format, args...))
	}
}

// sender is the replica that sends a message, with its status before and after the input
// that caused the message. Both are needed, because one input may make the replica send
// a message of the old view and then enter a later view.
type sender struct {
	disk    *disk
	memory  bool
	was, is vsr.Status
}

// couldSend reports whether a replica in this phase and view could have sent the message.
func (s *sender) couldSend(phase vsr.Phase, v vsr.View) bool {
	return s.is.Phase == phase && s.is.View == v || s.was.Phase == phase && s.was.View == v
}

// message checks a message when it is sent.
func (p *properties) message(m *vsr.Message, s *sender) {
	for i := range m.Entries {
		p.header(&m.Entries[i].Header)
	}
	if m.Log != nil {
		for i := range m.Log.Headers {
			p.header(&m.Log.Headers[i])
		}
	}
	switch m.Kind {
	case vsr.Prepare, vsr.StartView, vsr.Commit, vsr.NewState:
		p.onePrimaryAView(m)
	}
	switch m.Kind {
	case vsr.Prepare, vsr.NewState:
		for i := range m.Entries {
			p.appendOnly(m.View, &m.Entries[i].Header)
		}
	case vsr.StartView:
		for i := range m.Log.Headers {
			p.appendOnly(m.View, &m.Log.Headers[i])
		}
		p.acknowledgedSurvives(m)
		p.beginsByQuorum(m, s)
	case vsr.DoViewChange:
		p.sameDoViewChange(m)
		p.oneLogAView(m)
	}
	p.promiseAfterPersist(m, s)
	if s.memory {
		p.holdsInMemory(m)
	}
}

// holdsInMemory records the entries that a memory-mode replica holds. A primary holds the
// ops that it prepares. A backup holds the op that it acknowledges and all earlier ops.
func (p *properties) holdsInMemory(m *vsr.Message) {
	switch m.Kind {
	case vsr.Prepare:
		p.durable(m.From, m.Entries[0].Checksum)
	case vsr.PrepareOK:
		for h, ok := p.headers[m.Checksum]; ok && !p.holders[h.Checksum][m.From]; h, ok = p.headers[h.Parent] {
			p.durable(m.From, h.Checksum)
		}
	}
}

// header checks an entry's header. Each view has one primary, which uses each op once.
// So there is only one entry for each view and op, and it has the same predecessor
// everywhere.
func (p *properties) header(h *vsr.Header) {
	if h.Checksum == 0 {
		return
	}
	p.preparedOnce(h)
	p.logMatching(h)
	p.nothingFollows(h)
}

// onePrimaryAView: only one replica ever acts as primary of a view.
func (p *properties) onePrimaryAView(m *vsr.Message) {
	if was, ok := p.primaries[m.View]; ok && was != m.From {
		p.fail("one primary a view", "%s sends %s in view %s, which %s leads", letter(m.From), m.Kind, m.View, letter(was))
		return
	}
	p.primaries[m.View] = m.From
}

// preparedOnce: a view never prepares two different entries for the same op.
func (p *properties) preparedOnce(h *vsr.Header) {
	at := viewOp{h.View, h.Op}
	if was, ok := p.prepared[at]; ok && was != h.Checksum {
		p.fail("prepared once", "op %d of view %s is both %s and %s", h.Op, h.View, p.ns.body(was), p.ns.body(h.Checksum))
		return
	}
	p.prepared[at] = h.Checksum
}

// appendOnly: the log of one view only grows.
func (p *properties) appendOnly(v vsr.View, h *vsr.Header) {
	if h.Checksum == 0 {
		return
	}
	at := viewOp{v, h.Op}
	if was, ok := p.logs[at]; ok && was != h.Checksum {
		p.fail("append only", "in view %s op %d was %s and is %s", v, h.Op, p.ns.body(was), p.ns.body(h.Checksum))
		return
	}
	p.logs[at] = h.Checksum
}

// logMatching: two logs that share an entry agree on all entries before it.
func (p *properties) logMatching(h *vsr.Header) {
	if h.Sum(p.seed) != h.Checksum {
		p.fail("log matching", "%s does not carry its own checksum", p.ns.of(h))
		return
	}
	p.headers[h.Checksum] = *h
	if parent, ok := p.headers[h.Parent]; ok {
		if parent.Op+1 != h.Op || parent.Next() != h.First {
			p.fail("log matching", "%s at position %d follows %s, which ends at %d", p.ns.of(h), h.First, p.ns.of(&parent), parent.Next())
		}
	}
}

// nothingFollows: a Reconfigure is the last op of its epoch.
func (p *properties) nothingFollows(h *vsr.Header) {
	if parent, ok := p.headers[h.Parent]; ok && parent.Kind == vsr.KindConfig && h.View.Epoch() <= parent.View.Epoch() {
		p.fail("a Reconfigure ends its epoch", "%s is prepared after %s", p.ns.of(h), p.ns.of(&parent))
	}
}

// beginsByQuorum: before a view begins, a majority of its epoch's voters must have durably
// entered this view or a later one.
func (p *properties) beginsByQuorum(m *vsr.Message, s *sender) {
	members := s.is.Members
	switch {
	case m.Members != nil:
		members = *m.Members
	case members.Epoch != m.View.Epoch():
		members = s.was.Members
	}
	n := 0
	for _, x := range members.Members {
		if at, ok := p.durableViews[x.ID]; ok && x.Role == vsr.Voter && at >= m.View {
			n++
		}
	}
	if voters := members.Voters(); n < voters/2+1 {
		p.fail("a view begins by a quorum", "%s begins view %s, which is durable on %d of %d voters", letter(m.From), m.View, n, voters)
	}
}

// oneLogAView: DoViewChanges with the same log_view agree on every op of that log.
func (p *properties) oneLogAView(m *vsr.Message) {
	for i := range m.Log.Headers {
		h := &m.Log.Headers[i]
		if h.Checksum == 0 || m.Log.Claims[i]&vsr.Linked == 0 {
			continue
		}
		at := viewOp{m.Log.LogView, h.Op}
		if was, ok := p.linked[at]; ok && was != h.Checksum {
			p.fail("one log a view", "%s says that op %d of log_view %s is %s, others say %s", letter(m.From), h.Op, m.Log.LogView, p.ns.body(h.Checksum), p.ns.body(was))
			continue
		}
		p.linked[at] = h.Checksum
	}
}

// acknowledgedSurvives: acknowledged entries are in the log of every later view. The new
// primary always knows the header of the log's last entry. It may not know some earlier
// headers yet: these are not compared.
func (p *properties) acknowledgedSurvives(m *vsr.Message) {
	for i := range p.acked {
		a := &p.acked[i]
		if a.in >= m.View {
			continue
		}
		if a.Op > m.Log.Head {
			p.fail("acknowledged ops survive", "view %s begins without %s", m.View, p.ns.of(&a.Header))
		} else if a.Op >= m.Log.Low() {
			h := &m.Log.Headers[a.Op-m.Log.Low()]
			if known := h.Checksum != 0 || a.Op == m.Log.Head; known && h.Checksum != a.Checksum {
				p.fail("acknowledged ops survive", "view %s begins with %s for %s", m.View, p.ns.of(h), p.ns.of(&a.Header))
			}
		}
	}
}

// sameDoViewChange: within one view a replica always describes its log in the same way,
// even after restarts. Only the commit number and the newest snapshot may change, and
// only to higher values.
func (p *properties) sameDoViewChange(m *vsr.Message) {
	key := voteOf{m.From, m.View}
	was, ok := p.votes[key]
	if !ok {
		p.votes[key] = m.Log
		return
	}
	if !sameLog(was, m.Log) {
		p.fail("same DoViewChange", "%s said %s and now says %s", letter(m.From), p.ns.log(was), p.ns.log(m.Log))
	}
}

func sameLog(a, b *vsr.Log) bool {
	return a.LogView == b.LogView && a.Head == b.Head && a.Intact == b.Intact &&
		reflect.DeepEqual(a.Headers, b.Headers) && reflect.DeepEqual(a.Claims, b.Claims)
}

// promiseAfterPersist: everything that a message states as durable is durable, and the
// message's statements about the sender's view are true.
func (p *properties) promiseAfterPersist(m *vsr.Message, s *sender) {
	const name = "promise after persist"
	d, st := s.disk, &s.is
	var view, logView vsr.View
	if d.record != nil {
		view = d.record.View
		if d.record.Log != nil {
			logView = d.record.Log.LogView
		}
	}
	switch m.Kind {
	case vsr.PrepareOK, vsr.Proof:
		if m.Kind == vsr.PrepareOK && !s.couldSend(vsr.Normal, m.View) {
			p.fail(name, "%s sends %s in view %s and is %s in %s", letter(m.From), m.Kind, m.View, st.Phase, st.View)
		}
		if s.memory {
			return
		}
		if m.Kind == vsr.PrepareOK && logView != m.View {
			p.fail(name, "%s sends %s in view %s, but log_view %s is durable", letter(m.From), m.Kind, m.View, logView)
		}
		p.durableThrough(name, m, d, st.Commit)
	case vsr.DoViewChange:
		if !s.couldSend(vsr.ViewChange, m.View) {
			p.fail(name, "%s sends DoViewChange of view %s and is %s in %s", letter(m.From), m.View, st.Phase, st.View)
		}
		if view != m.View {
			p.fail(name, "%s sends DoViewChange of view %s, but view %s is durable", letter(m.From), m.View, view)
		} else if !s.memory && (d.record.Log == nil || !sameLog(d.record.Log, m.Log)) {
			p.fail(name, "%s sends another DoViewChange than is durable: %s", letter(m.From), p.ns.log(d.record.Log))
		}
	case vsr.StartView:
		if !s.memory && logView != m.View {
			p.fail(name, "%s sends StartView of view %s, but log_view %s is durable", letter(m.From), m.View, logView)
		}
	}
}

// durableThrough follows the chain from an acknowledged entry down to the newest
// snapshot. An op that the sender knows to be committed may be missing on the sender's
// disk, because a quorum has that op.
func (p *properties) durableThrough(name string, m *vsr.Message, d *disk, commit vsr.Op) {
	base := d.snapshotOp()
	if m.Kind == vsr.PrepareOK {
		base = max(base, commit)
	}
	sum := m.Checksum
	if sum == 0 && m.Op > 0 && m.Op <= vsr.Op(len(p.history)) {
		sum = p.history[m.Op-1].Checksum // a Proof names only the op
	}
	for op := m.Op; op > base; op-- {
		s := d.find(op, sum)
		if s == nil {
			p.fail(name, "%s sends %s of %d:%s, but %d:%s is not durable", letter(m.From), m.Kind, m.Op, p.ns.body(m.Checksum), op, p.ns.body(sum))
			return
		}
		sum = s.Parent
	}
}

// The method "durable" records that a replica holds an entry as durably as its mode
// requires.
func (p *properties) durable(id vsr.ID, sum vsr.Checksum) {
	if p.holders[sum] == nil {
		p.holders[sum] = map[vsr.ID]bool{}
	}
	p.holders[sum][id] = true
}

// applied: the histories of applied entries are prefixes of one another, without gaps,
// and no entry is applied before a quorum holds it. st is the replica's latest known status.
func (p *properties) applied(id vsr.ID, before vsr.Op, h *vsr.Header, st *vsr.Status) {
	const name = "applied histories are prefixes"
	if h.Op != before+1 {
		p.fail(name, "%s applies %s after op %d", letter(id), p.ns.of(h), before)
	}
	switch n := vsr.Op(len(p.history)); {
	case h.Op <= n:
		if was := &p.history[h.Op-1]; was.Checksum != h.Checksum {
			p.fail(name, "%s applies %s where another applied %s", letter(id), p.ns.of(h), p.ns.of(was))
		}
	case h.Op == n+1:
		p.history = append(p.history, *h)
		p.restsOnQuorum(h, st)
	}
}

// restsOnQuorum: before an op is applied, a majority of the voters must have held it durably.
func (p *properties) restsOnQuorum(h *vsr.Header, st *vsr.Status) {
	n := 0
	for _, m := range st.Members.Members {
		if m.Role == vsr.Voter && p.holders[h.Checksum][m.ID] {
			n++
		}
	}
	if voters := st.Members.Voters(); n < voters/2+1 {
		p.fail("commits need a quorum", "%s is applied and %d of %d voters ever held it", p.ns.of(h), n, voters)
	}
}

// The method "acknowledged" records an entry that a primary has applied. From now on, the
// entry's client may have its answer.
func (p *properties) acknowledged(h *vsr.Header, in vsr.View) {
	p.acked = append(p.acked, acked{*h, in})
}

// installed: a snapshot contains exactly the history up to its op.
func (p *properties) installed(id vsr.ID, s *vsr.Snapshot) {
	n := vsr.Op(len(p.history))
	if s.Header.Op > n || p.history[s.Header.Op-1].Checksum != s.Header.Checksum {
		p.fail("applied histories are prefixes", "%s installs a snapshot at %s, which nobody applied", letter(id), p.ns.of(&s.Header))
	}
}

// statusChanges: between restarts, view, log_view and commit never decrease.
func (p *properties) statusChanges(st vsr.Status) {
	if was, ok := p.status[st.ID]; ok {
		if st.Commit < was.Commit {
			p.fail("commit never goes back", "%s knew %d committed and now %d", letter(st.ID), was.Commit, st.Commit)
		}
		if st.View < was.View || st.LogView < was.LogView {
			p.fail("views never go back", "%s was in view %s with log_view %s and is in %s with %s", letter(st.ID), was.View, was.LogView, st.View, st.LogView)
		}
	}
	p.status[st.ID] = st
	for _, other := range p.status {
		if other.ID != st.ID && other.Serving && st.Serving && other.View == st.View {
			p.fail("one primary a view", "%s and %s both serve view %s", letter(st.ID), letter(other.ID), st.View)
		}
	}
}

// restarted forgets the last status: a restart may lower volatile values.
func (p *properties) restarted(id vsr.ID) { delete(p.status, id) }

// recordChanges: durable values of view, log_view and commit never decrease. During a
// view change, the record holds the same Log as the DoViewChange.
func (p *properties) recordChanges(id vsr.ID, r *vsr.Record) {
	was, ok := p.records[id]
	p.records[id] = *cloneRecord(r)
	if !ok {
		return
	}
	if r.View < was.View || r.Members.Epoch < was.Members.Epoch {
		p.fail("views never go back", "%s writes view %s over %s", letter(id), r.View, was.View)
	}
	if r.Log != nil && was.Log != nil && r.Log.LogView < was.Log.LogView {
		p.fail("views never go back", "%s writes log_view %s over %s", letter(id), r.Log.LogView, was.Log.LogView)
	}
	if r.Log != nil && was.Log != nil && r.View == was.View && r.View > r.Log.LogView && r.View > was.Log.LogView && !sameLog(r.Log, was.Log) {
		p.fail("the record matches the DoViewChange", "%s writes %s over %s in view %s", letter(id), p.ns.log(r.Log), p.ns.log(was.Log), r.View)
	}
	if r.Log != nil && was.Log != nil && r.Log.Commit < was.Log.Commit {
		p.fail("commit never goes back", "%s writes commit %d over %d", letter(id), r.Log.Commit, was.Log.Commit)
	}
}

// viewDurable records a durable view. A replica formatted for a running group has not
// entered any view yet.
func (p *properties) viewDurable(id vsr.ID, r *vsr.Record) {
	if !r.Virgin || r.View == 0 {
		p.durableViews[id] = max(p.durableViews[id], r.View)
	}
}

// The method "asked" records the highest op that was acknowledged before a linearizable read. The
// read must return a state that includes this op.
func (p *properties) asked(token uint64) {
	p.reads[token] = 0
	for i := range p.acked {
		p.reads[token] = max(p.reads[token], p.acked[i].Op)
	}
}

// answered: a read returns a state that includes every op that was acknowledged before the read
// was requested.
func (p *properties) answered(r vsr.Read) {
	if least := p.reads[r.Token]; r.Err == nil && r.Op < least {
		p.fail("reads are linearizable", "a read is answered at %d, but %d was acknowledged before it was asked", r.Op, least)
	}
}
