package vsr

import (
	"strings"
	"testing"
)

// TestLimitsOfMessages has the messages just within a limit, and just beyond it.
func TestLimitsOfMessages(t *testing.T) {
	members := func(voters, learners int, change func(*Membership)) *Membership {
		m := &Membership{}
		for i := range voters + learners {
			m.Members = append(m.Members, Member{ID: ID(i + 1), Role: Voter})
			if i >= voters {
				m.Members[i].Role = Learner
			}
		}
		if change != nil {
			change(m)
		}
		return m
	}
	ahead := func(m *Membership) Message { return Message{Kind: EpochAhead, Members: m} }
	entry := func(kind Kind, h Header) Message { return Message{Kind: kind, Entries: []Entry{{Header: h}}} }
	vote := func(l Log) Message { return Message{Kind: DoViewChange, View: 1, Log: &l} }
	offer := func(h Header, m *Membership) Message {
		return Message{Kind: SnapshotOffer, Snapshot: &Snapshot{Header: h, Members: *m}}
	}
	one := members(1, 0, nil)
	valid := map[string]Message{
		"the highest numbers":         {Kind: HandOver, Op: opMax, Commit: opMax, View: counterMax, Target: counterMax},
		"the highest entry":           entry(Prepare, Header{Op: opMax, Checksum: 1}),
		"a repair from a later view":  entry(Entries, Header{Op: 1, Checksum: 1, View: 1}),
		"the highest commit in a log": vote(Log{Commit: opMax}),
		"the largest membership": ahead(members(VotersMax, membersMax-VotersMax, func(m *Membership) {
			m.Op, m.Previous, m.Members[0].Name = opMax, make([]ID, membersMax), strings.Repeat("n", NameBytesMax)
		})),
		"a snapshot at a Reconfigure, after a recovery": offer(Header{Op: 1, Kind: KindConfig}, members(1, 0, func(m *Membership) { m.Epoch = epochStep })),
	}
	invalid := map[string]Message{
		"an entry beyond the highest op": entry(Prepare, Header{Op: opMax + 1, Checksum: 1}),
		"an entry without a checksum":    entry(Prepare, Header{Op: 1}),
		"a Prepare from a later view":    entry(Prepare, Header{Op: 1, Checksum: 1, View: 1}),
		"a snapshot at op 0":             offer(Header{}, one),
		"a snapshot at the highest op":   offer(Header{Op: opMax}, one),
		"a snapshot without members":     offer(Header{Op: 1}, &Membership{}),
		"a log with a header for op 0":   vote(Log{Headers: []Header{{Checksum: 1}}, Claims: []Claim{0}}),
		"a log without its last header":  vote(Log{Head: 1}),
		"a log of a later view":          vote(Log{LogView: 2}),
		"members of an absurd op":        ahead(members(1, 0, func(m *Membership) { m.Op = opMax + 1 })),
		"too many voters":                ahead(members(VotersMax+1, 0, nil)),
		"too many members":               ahead(members(1, membersMax, nil)),
		"too many former members":        ahead(members(1, 0, func(m *Membership) { m.Previous = make([]ID, membersMax+1) })),
		"a member with ID 0":             ahead(members(1, 0, func(m *Membership) { m.Members[0].ID = 0 })),
		"a member without a role":        ahead(members(2, 0, func(m *Membership) { m.Members[1].Role = 0 })),
		"a member twice":                 ahead(members(2, 0, func(m *Membership) { m.Members[1].ID = 1 })),
	}
	r := &Replica{cfg: DefaultConfig()}
	for name, m := range valid {
		if !r.wellFormed(&m) {
			t.Errorf("%s: refused", name)
		}
	}
	for name, m := range invalid {
		if r.wellFormed(&m) {
			t.Errorf("%s: accepted", name)
		}
	}
}
