package digests

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// An Origin says which build has computed which part of a replica's state. The log does not name builds, so a new replica
// cannot know that it replays another build's commands. The leader finds that out from the origins of all members.
type Origin struct {
	// FormerTo is the position up to which another build has run this replica's log, or 0.
	FormerTo engine.Position `json:"former_to,omitempty"`
	// Kept: the state goes on from that build's durable file, and a new member could still get the log that has led to it.
	Kept bool `json:"kept,omitempty"`
	// Changing: the new build is still on probation, so at a restart the file may be its own work.
	Changing bool `json:"changing,omitempty"`
	// Unconfirmed is the first position that the replica has executed after loading a state. It is 0 once the hashes of all
	// members have been equal since.
	Unconfirmed engine.Position `json:"unconfirmed,omitempty"`
}

// NeedsFormerBuild reports whether a replay from a snapshot might execute commands that another build has answered.
func (o Origin) NeedsFormerBuild(snapshot engine.Position) bool {
	return o.Changing || o.Kept && o.FormerTo > snapshot
}

// load is called before each replay. A replica's own snapshot or file confirms nothing.
func (o *Origin) load(s Start) {
	base := max(s.Snapshot, s.StoredTo)
	if s.Foreign || o.Unconfirmed == 0 || base < o.Unconfirmed {
		o.Unconfirmed = base + 1
	}
	o.Kept = o.Kept && base >= o.FormerTo
	o.FormerTo = min(o.FormerTo, max(s.End, base)) // a recovery may have cut the log
}

// changeBuild is called when a replay meets another build than the recorded one.
func (o *Origin) changeBuild(s Start) {
	if o.Changing {
		return
	}
	if o.FormerTo, o.Kept, o.Changing = s.End, s.StoredTo != 0, true; o.Kept {
		o.FormerTo = s.StoredTo
	}
}

// Confirm takes a verdict, and the position of the last check that the present state machine has finished.
func (o *Origin) Confirm(v *service.StateVerdict, checked engine.Position) {
	if checked == v.Last.At && !slices.ContainsFunc(v.Standings, func(s service.StateStanding) bool { return !s.Agrees }) {
		o.Unconfirmed = 0
	}
}

// hasReplayedAnotherBuild reports whether a member has executed commands that another build may have answered.
func (p *Panel) hasReplayedAnotherBuild(r *service.ReplicaStatus) bool {
	from := r.States.UnconfirmedFrom
	return from != 0 && p.anyMember(func(o *service.ReplicaStatus) bool { return from <= o.States.FormerBuildTo })
}
