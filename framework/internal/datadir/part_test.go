package datadir

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestWhoFoundsAnEra(t *testing.T) {
	to := func(decided bool, late ...engine.NodeID) *service.Switch {
		return &service.Switch{To: service.Era{Number: 1, ID: 7}, Members: []engine.Member{{ID: "a"}, {ID: "b"}}, Decided: decided, Late: late}
	}
	for name, c := range map[string]struct {
		self          engine.NodeID
		next, present *service.Switch
		record        Record
		want          string
	}{
		"a member before the decision":      {self: "a", next: to(false), want: "founds"},
		"a member that has run it":          {self: "a", next: to(false), record: Record{Ran: []uint64{7}}, want: "opens"},
		"a leaver":                          {self: "c", next: to(false), want: "outside"},
		"a joiner":                          {self: "a", next: to(false), record: Record{FirstEra: 7}, want: "founds"},
		"a replica that is newer than it":   {self: "a", next: to(false), record: Record{FirstEra: 8}, want: "outside"},
		"a member that has forgotten it":    {self: "a", next: to(true, "b"), want: "outside"},
		"a late member":                     {self: "b", next: to(true, "b"), want: "founds"},
		"a late member after the finish":    {self: "b", present: to(true, "b"), want: "founds"},
		"a late member that has run it":     {self: "b", present: to(true, "b"), record: Record{Ran: []uint64{7}}, want: "opens"},
		"a new replica on a late member":    {self: "b", present: to(true, "b"), record: Record{FirstEra: 9}, want: "outside"},
		"an old image of a punctual member": {self: "a", present: to(true, "b"), want: "outside"},
	} {
		c.record.Group.Switch = c.next
		if w := c.present; w != nil {
			c.record.Group.Era, c.record.Group.Founding = w.To, &service.Founding{Members: w.Members, Late: w.Late}
		}
		for _, hasFixedMembers := range []bool{true, false} {
			got, want := "opens", c.want
			if p := c.record.PartIn(7, c.self, hasFixedMembers); p.Outside {
				got = "outside"
			} else if p.Founders != nil {
				got = "founds"
			}
			if want == "outside" && !hasFixedMembers { // such an engine takes an empty replica
				want = "opens"
			}
			if got != want {
				t.Errorf("%s, with fixed members %t: it %s, want %s", name, hasFixedMembers, got, want)
			}
		}
	}
}

// It has no log, so it would wait for ever to apply the entry that rules the seal out.
func TestJoinerForgetsASwitchThatWasCalledOff(t *testing.T) {
	r := Record{FirstEra: 5, Ran: []uint64{7}}
	r.Group.Switch = &service.Switch{To: service.Era{Number: 1, ID: 7}, Joins: "a", ByMajority: true, Decided: true}
	if !r.TakesEras(&service.Eras{Unsealed: 50, ErasAt: 9}, 0) {
		t.Error("the record keeps the switch")
	}
}

// The stored catalogue is from during the switch, in which the lost replica may have founded the era as a late member.
func TestLostReplicaFoundsNoEra(t *testing.T) {
	fixed := &catalogue.Compiled{Partial: map[string]catalogue.Restrictions{"paxos": {FixedMembers: true}}}
	s := &catalogue.State{Level: level.Max, Number: 8, Nodes: []catalogue.Node{{ID: "b", Compiled: fixed}}, Groups: make([]catalogue.Group, 1)}
	g := &s.Groups[0]
	g.Engine, g.Placed, g.ErasAt = "paxos", []engine.NodeID{"b"}, 8
	g.Switch = &service.Switch{To: service.Era{Number: 1, ID: 7}, Members: []engine.Member{{ID: "b"}}, Decided: true, Late: g.Placed}
	views := view.NewLatest()
	views.Offer(0, s)
	d := &Dir{fs: memfs.New()}
	records, err := d.OpenRecords("b", views.Get(), true)
	if err != nil || len(records) != 1 || records[0].PartIn(7, "b", true).Founders != nil {
		t.Errorf("%v: %+v", err, records)
	}
}
