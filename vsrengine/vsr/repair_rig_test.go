package vsr

import (
	"fmt"
	"strings"
	"sync"
)

// repairRig is one replica of the voters 1, 2 and 3, in view 3, whose primary is 1. It serves the tests of repair and
// of snapshots, which need logs and messages that are hard to arrange in a script.
type repairRig struct{ *Replica }

// rigEntries has the entries of the group's log, and those of a superseded log. The index is the op.
var rigEntries = sync.OnceValues(func() (current, superseded []Entry) {
	chain := func(view View) []Entry {
		es := []Entry{{Header: Header{Checksum: nonzero(0)}}}
		for op := Op(1); op <= 2*entriesMax; op++ {
			h := Header{Parent: es[op-1].Checksum, View: view, Op: op, First: Position(op), Count: 1, Size: 1, Kind: KindUser}
			h.Checksum = h.Sum(0)
			es = append(es, Entry{h, []byte{0}})
		}
		return es
	}
	return chain(1), chain(0)
})

func currentEntries(from, to Op) []Entry {
	es, _ := rigEntries()
	return es[from : to+1]
}

func supersededEntries(from, to Op) []Entry {
	_, es := rigEntries()
	return es[from : to+1]
}

// newRepairRig returns a replica whose log has one sign for each op from 1 on. A "|" follows the last applied op.
//
//	.  trimmed        +  intact           w  being written
//	_  unknown        -  only the header  ?  intact, but not linked
//	x  superseded     ~  damaged          !  damaged and not linked
func newRepairRig(id ID, log string, snapshots ...Op) repairRig {
	cfg := DefaultConfig()
	cfg.ID, cfg.PipelineMax, cfg.ChunkBytes = id, 4, 2
	members := NewMembership(Member{ID: 1, Role: Voter}, Member{ID: 2, Role: Voter}, Member{ID: 3, Role: Voter})
	core, err := New(cfg, State{Record: &Record{Members: members, Virgin: true}})
	if err != nil {
		panic(err)
	}
	r := repairRig{core}
	r.Persisted(r.issued)
	r.Take()
	r.view, r.logView = 3, 3
	r.now, r.backup.heardAt = 100, 100
	r.applied = Op(max(strings.Index(log, "|"), 0))
	for _, sign := range strings.Replace(log, "|", "", 1) {
		r.appendSlot(sign)
	}
	r.log.trim(Op(strings.Count(log, ".")) + 1)
	r.commit, r.ack, r.prim.startHead = r.applied, r.applied, r.log.head
	for _, op := range snapshots {
		r.snapshots = append(r.snapshots, *r.snapshotOf(op))
	}
	return r
}

func (r repairRig) appendSlot(sign rune) {
	op := r.log.head + 1
	r.log.extend(op)
	s := slot{Entry: currentEntries(op, op)[0], present: sign != '-', linked: strings.ContainsRune("+w-~", sign), damaged: sign == '~' || sign == '!'}
	switch sign {
	case '_':
		return
	case 'x':
		s.Entry = supersededEntries(op, op)[0]
	case 'w':
		s.ticket = r.write(Write{Kind: WriteEntry, Op: op, Entry: s.Entry})
	}
	if op == r.applied {
		r.appliedHeader, r.nextPosition = s.Header, s.Next()
	}
	r.journalDamaged = r.journalDamaged || s.damaged
	*r.log.at(op) = s
}

// logSigns returns the log in the notation of newRepairRig.
func (r repairRig) logSigns() string {
	var b strings.Builder
	for op := Op(1); op <= r.log.head; op++ {
		switch s := r.log.find(op); {
		case s == nil:
			b.WriteByte('.')
		case s.Checksum == 0:
			b.WriteByte('_')
		case s.Checksum != currentEntries(op, op)[0].Checksum:
			b.WriteByte('x')
		case s.damaged:
			b.WriteByte('~')
		case !s.present:
			b.WriteByte('-')
		case !s.linked:
			b.WriteByte('?')
		default:
			b.WriteByte('+')
		}
		if op == r.applied {
			b.WriteByte('|')
		}
	}
	return b.String()
}

// snapshotOf returns a snapshot of three chunks.
func (r repairRig) snapshotOf(op Op) *Snapshot {
	h := currentEntries(op, op)[0].Header
	return &Snapshot{Header: h, Next: h.Next(), Members: r.members, Size: 6, Sum: 1}
}

// receive steps a message of the current view, and returns what the replica sends.
func (r repairRig) receive(from ID, m Message) string {
	m.From, m.To, m.View = from, r.id, r.view
	r.Step(&m)
	return r.sent()
}

// sent takes the output, and describes the messages of Output.Send.
func (r repairRig) sent() string {
	var texts []string
	for _, m := range r.Take().Send {
		text := m.Kind.String()
		switch {
		case len(m.Entries) > 0:
			text += fmt.Sprintf(" %d-%d", m.Entries[0].Op, m.Entries[len(m.Entries)-1].Op)
		case m.Kind == GetEntries:
			text += fmt.Sprintf(" %d-%d", m.Op+1-Op(m.Seq), m.Op)
		case m.Kind == GetChunk || m.Kind == Chunk:
			text += fmt.Sprintf(" %d@%d", m.Op, m.Seq)
		case m.Op != 0:
			text += fmt.Sprintf(" %d", m.Op)
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, ", ")
}
