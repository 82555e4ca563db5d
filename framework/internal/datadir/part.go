package datadir

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A Part says how a replica starts one of its record's eras. With the zero Part, the engine opens its files, or waits
// for a leader to give it the log.
type Part struct {
	// Founders is not nil if the replica founds the era. It has then never voted there.
	Founders []engine.Member
	// Outside: the replica has no part in the era. An engine with fixed members takes no replica but a founder.
	Outside bool
}

// PartIn returns the replica's part in the record's era, or in that of its switch.
func (r *Record) PartIn(era uint64, self engine.NodeID, hasFixedMembers bool) (p Part) {
	if era >= r.FirstEra {
		p.Founders = r.foundersOf(era, self)
	}
	p.Outside = hasFixedMembers && p.Founders == nil && !r.hasRun(era)
	return p
}

// hasRun reports whether the replica has, or should have, the files of one of its record's eras.
func (r *Record) hasRun(era uint64) bool {
	return era == 0 && r.FirstEra == 0 || slices.Contains(r.Ran, era)
}

// foundersOf returns nil unless the replica may found an era. After the decision, an empty directory is a lost one, and its
// replica must not vote as if it were new. The exceptions are a member that the decision names as late, and the one
// survivor of a recovery, which has no data of the era.
func (r *Record) foundersOf(era uint64, self engine.NodeID) (founders []engine.Member) {
	if era == 0 && !r.Started {
		for _, id := range r.Founders {
			founders = append(founders, engine.Member{ID: id, Suffrage: engine.Voter})
		}
		return founders
	}
	var late []engine.NodeID
	isOpen := false // to every member
	switch w, f := r.Group.Switch, r.Group.Founding; {
	case w != nil && w.To.ID == era:
		founders, late = w.Members, w.Late
		isOpen = !w.Decided || len(w.Members) == 1 && len(r.Recovered) == 1
	case f != nil && r.Group.Era.ID == era:
		founders, late = f.Members, f.Late
	}
	isMember := slices.ContainsFunc(founders, func(m engine.Member) bool { return m.ID == self })
	if isMember && !r.hasRun(era) && (isOpen || slices.Contains(late, self)) {
		return founders
	}
	return nil
}

// NewRecord returns the record of a replica without files. An earlier one on its node may have voted in the group's eras.
func NewRecord(s *catalogue.State, g *catalogue.Group) Record {
	r := Record{Group: g.GroupInfo, Created: g.Created}
	if g.SwitchesByMajority(s) || g.Founding != nil {
		r.FirstEra = g.ErasAt + 1
	}
	return r
}
