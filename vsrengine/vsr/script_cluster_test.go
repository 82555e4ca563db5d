package vsr_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// class is a kind of output line. Each verb (a command in a script, see
// script_verbs_test.go) prints lines of certain kinds.
type class uint8

const (
	showNet   class = 1 << iota // messages sent
	showGet                     // messages delivered and messages lost
	showDisk                    // writes and their completion
	showApply                   // applied entries, reads, refused requests
	showState                   // changes of view and phase
	showDrop                    // messages dropped on purpose

	showAll    = showNet | showGet | showDisk | showApply | showState | showDrop
	showEvents = showApply | showState
)

var classNames = map[string]class{
	"net": showNet, "get": showGet, "disk": showDisk, "apply": showApply, "state": showState, "drop": showDrop,
	"all": showAll, "events": showEvents, "nothing": 0,
}

// cluster is a whole group in one goroutine. Nothing happens unless a verb causes it.
type cluster struct {
	cfg       vsr.Config
	members   vsr.Membership
	auto      bool   // writes are durable at once
	ahead     vsr.Op // if set, a log whose head is further ahead needs a snapshot first
	replicas  []*replica
	net       network
	props     *properties
	names     names
	shown     map[vsr.Note]bool // notes since the verb "notes" was last run
	everShown map[vsr.Note]bool // notes since the beginning of the script
	proposed  int64
	tokens    []string
	answered  map[string]bool // answered reads

	out    strings.Builder
	show   class
	indent string
}

// replica is one replica with its disk and its state machine.
type replica struct {
	id         vsr.ID
	core       *vsr.Replica // nil while the replica is down
	disk       disk
	image      *disk        // saved by the verb "image"
	machine    []vsr.Header // the state machine's state: all applied headers
	boots      uint64
	notes      [vsr.NoteCount]uint64
	printed    vsr.Status      // as last printed
	before     vsr.Status      // before the latest input; saved each time an Output has been carried out
	slow       bool            // only the verb "fsync" completes its writes
	readErrors map[vsr.Op]bool // the next read of this body fails
}

func (n *replica) String() string { return letter(n.id) }

func newCluster(cfg vsr.Config, members vsr.Membership, auto bool) *cluster {
	ns := names{}
	c := &cluster{
		cfg: cfg, members: members, auto: auto, names: ns, props: newProperties(ns), shown: map[vsr.Note]bool{},
		answered: map[string]bool{}, show: showAll,
	}
	c.props.seed = cfg.Seed
	for _, m := range members.Members {
		c.add(m.ID, &vsr.Record{Members: members, Virgin: true})
	}
	return c
}

// add creates a replica with its first view record on disk, but does not start it.
func (c *cluster) add(id vsr.ID, rec *vsr.Record) *replica {
	n := &replica{id: id, readErrors: map[vsr.Op]bool{}}
	n.disk.record = rec
	c.props.viewDurable(id, n.disk.record)
	c.replicas = append(c.replicas, n)
	return n
}

func (c *cluster) printf(cl class, format string, args ...any) {
	if c.show&cl != 0 {
		c.out.WriteString(c.indent)
		fmt.Fprintf(&c.out, format, args...)
		c.out.WriteByte('\n')
	}
}

// errText returns an error as scripts print it.
func errText(err error) string { return strings.TrimPrefix(err.Error(), "vsr: ") }

// start runs a replica from the durable state of its disk.
func (c *cluster) start(n *replica) {
	cfg := c.cfg
	cfg.ID = n.id
	n.boots++
	n.machine, n.notes = nil, [vsr.NoteCount]uint64{}
	core, err := vsr.New(cfg, n.disk.state(vsr.Nonce{Hi: uint64(n.id), Lo: n.boots << 32}))
	if err != nil {
		c.printf(showState, "%s does not start: %s", n, errText(err))
		return
	}
	if c.ahead != 0 {
		core.SetAheadMax(c.ahead)
	}
	n.core, n.printed, n.before = core, vsr.Status{Members: n.disk.record.Members}, vsr.Status{} // the ID 0 in n.printed means that nothing was printed yet
	c.props.restarted(n.id)
	for i := range n.disk.slots {
		if s := &n.disk.slots[i]; s.intact() {
			c.props.durable(n.id, s.Checksum)
		}
	}
	c.restore(n)
	c.settle(n)
}

// restore loads the newest intact snapshot on disk into the state machine. Every caller of
// vsr.New must do this.
func (c *cluster) restore(n *replica) {
	for i := len(n.disk.snapshots) - 1; i >= 0; i-- {
		s := &n.disk.snapshots[i]
		if s.bad {
			continue
		}
		n.machine = c.machineOf(s)
		c.printf(showApply, "%s starts with snapshot %s [%s]", n, c.names.snapshot(&s.Snapshot), s.payload)
		return
	}
}

// machineOf returns the state of a state machine after it has loaded a snapshot.
func (c *cluster) machineOf(s *image) []vsr.Header {
	out := make([]vsr.Header, s.Header.Op)
	copy(out, c.props.history)
	return out
}

func (c *cluster) crash(n *replica, torn int) {
	n.disk.crash(torn, c.cfg.Memory)
	if n.core != nil && !c.cfg.Memory {
		n.disk.executed, n.disk.executedBefore = n.core.Executed(), n.disk.executed
	}
	if n.disk.record != nil {
		c.props.records[n.id] = *cloneRecord(n.disk.record)
		c.props.viewDurable(n.id, n.disk.record)
	}
	n.core = nil
	clear(n.readErrors)
}

// settle carries out a replica's outputs until there are none, and prints what changed.
func (c *cluster) settle(n *replica) {
	for steps := 0; n.core != nil; steps++ {
		if steps == 10000 {
			panic("a replica answers its own effects for ever")
		}
		out := n.core.Take()
		if !c.perform(n, out) && !(c.auto && !n.slow && c.fsync(n, -1)) {
			break
		}
	}
	if n.core == nil {
		return
	}
	c.printNotes(n)
	c.printStatus(n)
}

// perform carries out one Output, in the order that vsr.Output prescribes. It returns
// false if the Output was empty.
func (c *cluster) perform(n *replica, out *vsr.Output) bool {
	did := len(out.Send)+len(out.Persist)+len(out.Promise)+len(out.Apply)+len(out.Reads) > 0 || out.Install != nil
	c.send(n, out.Send, "->")
	for i := range out.Persist {
		c.persist(n, &out.Persist[i])
	}
	c.send(n, out.Promise, "=>")
	// The core owns both lists, and the calls below change the core: work on copies.
	apply, reads := slices.Clone(out.Apply), slices.Clone(out.Reads)
	if out.Install != nil {
		c.install(n, out.Install)
	}
	c.apply(n, apply)
	for _, r := range reads {
		c.answer(n, r)
	}
	n.before = n.core.Status()
	return did
}

func (c *cluster) persist(n *replica, w *vsr.Write) {
	if w.Kind == vsr.WriteEntry {
		c.names.learn(&w.Entry)
		c.props.header(&w.Entry.Header)
	}
	if w.Kind == vsr.WriteRecord {
		c.props.recordChanges(n.id, w.Record)
	}
	c.printf(showDisk, "%s writes %d: %s", n, w.Ticket, c.names.write(w))
	n.disk.pending = append(n.disk.pending, *w)
}

// fsync completes the given number of a replica's pending writes, or all if the number
// is negative. It reports them to the replica together, like a group commit.
func (c *cluster) fsync(n *replica, count int) bool {
	if count < 0 || count > len(n.disk.pending) {
		count = len(n.disk.pending)
	}
	if count == 0 || n.core == nil {
		return false
	}
	var last vsr.Write
	for ; count > 0; count-- {
		w, sealed := n.disk.complete()
		last = w
		switch {
		case w.Kind == vsr.WriteEntry:
			c.props.durable(n.id, w.Entry.Checksum)
		case w.Kind == vsr.WriteRecord:
			c.props.viewDurable(n.id, w.Record)
		case w.Kind == vsr.WriteSeal && !sealed:
			c.printf(showDisk, "%s finds that snapshot %s does not fit its checksum", n, c.names.snapshot(w.Snapshot))
			n.core.SealFailed()
		}
	}
	if !c.auto {
		c.printf(showDisk, "%s has %d durable", n, last.Ticket)
	}
	n.core.Persisted(last.Ticket)
	return true
}

// send puts messages on the network, with bodies read from the sender's disk.
func (c *cluster) send(n *replica, ms []vsr.Message, arrow string) {
	var to []string
	for i := range ms {
		m := ms[i]
		if !c.fill(n, &m) {
			continue
		}
		c.props.message(&m, &sender{disk: &n.disk, memory: c.cfg.Memory, was: n.before, is: n.core.Status()})
		text := c.names.message(&m)
		c.net.put(&m, text)
		to = append(to, letter(m.To))
		// Print copies of one message to several replicas on one line.
		if i+1 == len(ms) || c.names.message(&ms[i+1]) != c.names.message(&ms[i]) || ms[i+1].Kind == vsr.Chunk {
			c.printf(showNet, "%s %s %s %s", n, arrow, strings.Join(to, ","), text)
			to = nil
		}
	}
}

// fill completes a message with data from the disk: the bodies of its entries, or the bytes of a
// snapshot chunk. It returns false if the disk cannot read them.
func (c *cluster) fill(n *replica, m *vsr.Message) bool {
	if m.Kind == vsr.Chunk && m.Data == nil {
		payload, ok := n.disk.payload(m.Snapshot)
		if !ok {
			c.printf(showDisk, "%s cannot read its snapshot %s", n, c.names.snapshot(m.Snapshot))
			n.core.SnapshotLost(m.Snapshot.Header.Op)
			return false
		}
		from := min(m.Seq, uint64(len(payload)))
		m.Data = payload[from:min(from+uint64(c.cfg.ChunkBytes), uint64(len(payload)))]
	}
	m.Entries = slices.Clone(m.Entries)
	for i := range m.Entries {
		if !c.fillBody(n, &m.Entries[i]) {
			return false
		}
	}
	return true
}

// fillBody reads an entry's body. If that fails, it tells the replica.
func (c *cluster) fillBody(n *replica, e *vsr.Entry) bool {
	if e.Body != nil || e.Size == 0 {
		c.names.learn(e)
		return true
	}
	body, ok := n.disk.body(e.Op, e.Checksum)
	if n.readErrors[e.Op] {
		delete(n.readErrors, e.Op)
		ok = false
	}
	if !ok {
		c.printf(showDisk, "%s cannot read %s", n, c.names.of(&e.Header))
		n.core.Damaged(e.Op, e.Checksum)
		return false
	}
	e.Body = body
	c.names.learn(e)
	return true
}

func (c *cluster) apply(n *replica, es []vsr.Entry) {
	var done []vsr.Entry
	for _, e := range es {
		if !c.fillBody(n, &e) {
			n.core.Reapply(e.Op)
			break
		}
		c.props.header(&e.Header)
		if c.cfg.Memory {
			c.props.durable(n.id, e.Checksum) // in memory mode, having an entry counts as durable
		}
		c.props.applied(n.id, vsr.Op(len(n.machine)), &e.Header, &n.printed)
		if st := n.core.Status(); st.Phase == vsr.Normal && st.Primary == n.id {
			c.props.acknowledged(&e.Header, st.View)
		}
		n.machine = append(n.machine, e.Header)
		done = append(done, e)
	}
	if len(done) > 0 {
		c.printf(showApply, "%s applies %s", n, c.names.entries(done))
	}
}

// install replaces the state machine's state with a snapshot from the disk.
func (c *cluster) install(n *replica, s *vsr.Snapshot) {
	payload, ok := n.disk.payload(s)
	if !ok {
		c.props.fail("promise after persist", "%s is to install snapshot %s, which is not on its disk", n, c.names.snapshot(s))
		return
	}
	c.props.installed(n.id, s)
	n.machine = slices.Clone(c.props.history[:min(int(s.Header.Op), len(c.props.history))])
	c.printf(showApply, "%s installs snapshot %s [%s]", n, c.names.snapshot(s), payload)
	if want := c.payload(n.machine); !bytes.Equal(want, payload) {
		c.props.fail("applied histories are prefixes", "snapshot %s of %s holds [%s], the history is [%s]", c.names.snapshot(s), n, payload, want)
	}
}

// payload returns a state machine's state as the payload of a snapshot.
func (c *cluster) payload(machine []vsr.Header) []byte {
	out := make([]string, len(machine))
	for i := range machine {
		out[i] = c.names.body(machine[i].Checksum)
	}
	return []byte(strings.Join(out, " "))
}

func (c *cluster) answer(n *replica, r vsr.Read) {
	token := c.tokens[r.Token-1]
	c.answered[token] = true
	c.props.answered(r)
	if r.Err != nil {
		c.printf(showApply, "%s refuses read %s: %s", n, token, errText(r.Err))
	} else {
		c.printf(showApply, "%s answers read %s once it has applied %d", n, token, r.Op)
	}
}

func (c *cluster) printNotes(n *replica) {
	counts := n.core.Notes()
	if counts == nil {
		return
	}
	for i, count := range counts {
		if count > n.notes[i] {
			c.shown[vsr.Note(i)], c.everShown[vsr.Note(i)] = true, true
			c.printf(showDrop, "%s dropped: %s", n, vsr.Note(i))
		}
	}
	n.notes = *counts
}

func (c *cluster) printStatus(n *replica) {
	st := n.core.Status()
	was := n.printed
	n.printed = st
	c.props.statusChanges(st)
	if was.ID != 0 && was.Phase == st.Phase && was.View == st.View && was.Serving == st.Serving && was.Held == st.Held && was.Role == st.Role {
		return
	}
	if was.ID == 0 && st.Phase == vsr.Normal && st.View == 0 && !st.Serving {
		return // the usual state at the beginning of a script
	}
	c.printf(showState, "%s: %s", n, statusText(&st))
}

// statusText describes a replica's state in a few words.
func statusText(st *vsr.Status) string {
	s := fmt.Sprintf("%s in view %s", st.Phase, st.View)
	switch {
	case st.Role == vsr.Learner:
		s += ", learner"
	case st.Serving:
		s += ", serves"
	case st.Primary == st.ID && st.Phase == vsr.Normal:
		s += ", primary"
	}
	if st.Held {
		s += ", held"
	}
	return s
}

// find returns the replica with the given letter.
func (c *cluster) find(name string) (*replica, error) {
	if c == nil {
		return nil, errors.New("there is no cluster yet")
	}
	for _, n := range c.replicas {
		if n.String() == name {
			return n, nil
		}
	}
	return nil, fmt.Errorf("there is no replica %q", name)
}
