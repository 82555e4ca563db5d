package engineswitch

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file judges the members' reports. Its functions are pure.

// A readiness says whether a switch can be decided.
type readiness struct {
	lacks    string // why not, or ""
	hopeless bool   // waiting is in vain
	late     []engine.NodeID
}

// judge gets the members of the old era, and the reports of those of the new one. While "isPatient" is true, a switch
// by a majority waits for every member that answers.
func judge(w *service.Switch, now engine.Membership, members map[engine.NodeID]memberEra, isPatient bool, name func(engine.NodeID) string) (r readiness) {
	if !hasMembersBefore(w, now) {
		return readiness{lacks: "the group's members have changed", hopeless: true}
	}
	var absent readiness // the worst of the late members
	oneStays := false
	for _, m := range w.Members {
		s, answers := members[m.ID]
		why, hopeless := s.whyNotStarted(w, answers)
		if why == "" {
			oneStays = oneStays || m.ID != w.Joins && !s.Outside
			continue
		}
		own := readiness{lacks: name(m.ID) + " " + why, hopeless: hopeless}
		// A member that cannot run the settings stops a switch of engines, but not the replacement of another.
		isNeeded := !w.ByMajority || m.ID == w.Joins || s.NextErr != "" && !w.ChangesMembers() || isPatient && answers && !hopeless
		switch {
		case isNeeded && hopeless:
			return own
		case isNeeded:
			r.lacks = own.lacks
		case !absent.hopeless:
			absent = own
		}
		r.late = append(r.late, m.ID)
	}
	switch {
	case r.lacks != "":
	case !oneStays || len(r.late) >= (len(w.Members)+1)/2:
		r.lacks, r.hopeless = cmp.Or(absent.lacks, "no member of the old era stays"), absent.hopeless
	case !now.Committed:
		r.lacks = "a change of members is under way"
	}
	return r
}

// hasMembersBefore reports whether the old era still has the members that a switch was prepared for.
func hasMembersBefore(w *service.Switch, now engine.Membership) bool {
	before := slices.DeleteFunc(slices.Clone(w.Members), func(m engine.Member) bool { return m.ID == w.Joins })
	if w.Leaves != "" {
		before = append(before, engine.Member{ID: w.Leaves, Suffrage: engine.Voter})
	}
	return len(now.Members) == len(before) && !slices.ContainsFunc(before, func(m engine.Member) bool { return !slices.Contains(now.Members, m) })
}

// whyNotStarted continues a sentence about a member, or returns "".
func (s memberEra) whyNotStarted(w *service.Switch, answers bool) (why string, hopeless bool) {
	switch {
	case s.NextErr != "":
		return fmt.Sprintf("cannot start the new engine: %s", s.NextErr), true
	case s.Next == w.To.ID:
		return "", false
	case s.quarantined:
		return "cannot start the new engine: it is quarantined", true
	case !answers:
		return "does not answer", false
	}
	return "has not started the new engine", false
}

// leaderOfNext returns the member that leads the new era, or "" if that does not work.
func leaderOfNext(w *service.Switch, members map[engine.NodeID]memberEra) engine.NodeID {
	for _, m := range w.Members {
		if s := members[m.ID]; s.Next == w.To.ID && s.LeadsNext {
			return m.ID
		}
	}
	return ""
}

// baseOf returns the base of the new era, or 0 if no member has entered that.
func baseOf(w *service.Switch, members map[engine.NodeID]memberEra) engine.Position {
	for _, s := range members {
		if s.ID == w.To.ID {
			return s.Base
		}
	}
	return 0
}

// anchored reports whether a majority of the voters has a snapshot in the new era, and whether all members
// that answer and are not quarantined have one. In an era of two, the majority leaves out the joiner: the group stops with
// the loss of the other member anyway, and a joiner that cannot store the state could otherwise never be removed.
func anchored(w *service.Switch, members map[engine.NodeID]memberEra) (majority, all bool) {
	have, voters, all := 0, 0, true
	for _, m := range w.Members {
		s, answers := members[m.ID]
		has := s.ID == w.To.ID && s.Anchored
		all = all && (has || !answers || s.quarantined)
		if m.Suffrage != engine.Voter || m.ID == w.Joins && len(w.Members) == 2 {
			continue
		}
		if voters++; has {
			have++
		}
	}
	return have > voters/2, all
}

// memberEra is how far a member has come. One that is quarantined takes no snapshot until an operator gives it
// another's state, so it neither starts a new engine nor has any use for the old one.
type memberEra struct {
	service.EraStatus
	quarantined bool
}
