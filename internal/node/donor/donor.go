// Package donor decides whose state may replace whose, by the replicas' builds and by what their replays have found
// (service.Replay). Its functions are pure.
//
// Equal digests of answers do not prove equal states. So after a replay by another build, the replica that was left
// alone may have the last true copy, and no node must choose to overwrite that.
package donor

import (
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// BuildsDiffer reports whether two replicas are known to run different builds of the same machine.
func BuildsDiffer(a, b *service.MachineStatus) bool {
	if a.Machine != b.Machine || a.Build == nil || b.Build == nil {
		return false
	}
	x, y := *a.Build, *b.Build
	if service.IsDeployed(a.Machine) { // the name has the checksum of all its files, and each system runs another
		x.SHA256, y.SHA256 = "", ""
	}
	return x != y
}

// ReplaysAlike reports whether a new member is known to have the leader's build. Until it gets the log, it runs the group's
// first state machine. That says nothing about its builds of later ones, unless they are deployed.
func ReplaysAlike(leader, fresh *service.MachineStatus) bool {
	x, y := leader.Build, fresh.Build
	switch {
	case x == nil || y == nil:
		return false
	case leader.Machine == fresh.Machine:
		return !BuildsDiffer(leader, fresh)
	}
	return service.IsDeployed(leader.Machine) && service.IsDeployed(fresh.Machine) && x.Interpreter == y.Interpreter
}

// BringsNewBuild reports whether a member that was never checked runs a build whose state no check has confirmed, as when
// servers are replaced with another image. It may have executed commands that another build has answered.
func BringsNewBuild(r *service.ReplicaStatus, members []service.ReplicaStatus, v *service.StateVerdict) (brings bool) {
	for i := range members {
		switch m := &members[i]; {
		case BuildsDiffer(&m.Machine, &r.Machine):
			brings = true
		case m.Machine.Build != nil && v.Standing(m.Node).Agrees:
			return false
		}
	}
	return brings && v.Standing(r.Node).Checked == 0
}

// AwaitsComparison reports whether the leader has yet to compare a replica's present state, and will do so.
func AwaitsComparison(r, leader *service.ReplicaStatus) bool {
	if leader.Digests == nil {
		return false
	}
	v := &leader.Digests.States
	isHashed := func(r *service.ReplicaStatus) bool { return r.States.Checkable && r.States.NotCompared == "" }
	isChecked := r.States.Result.At != 0 && v.Last.At != 0 && v.Standing(r.Node).Checked == v.Last.At
	return leader.Number > 0 && isHashed(leader) && isHashed(r) && !isChecked
}

// VouchesFor reports whether one replica's state can stand for another's.
func VouchesFor(from, to *service.MachineStatus) bool {
	return from.Replay == nil && !BuildsDiffer(from, to)
}

// MayCopy reports whether a replica that stands aside may replace its state by its leader's. One with a finding of
// its own has no better state to lose.
func MayCopy(leader, own *service.MachineStatus) bool {
	return own.Replay != nil || VouchesFor(leader, own)
}

// CheckRebuild refuses to give a replica without a finding the state of a leader whose past may have changed.
func CheckRebuild(group string, leader, target *service.MachineStatus) error {
	found := leader.Replay
	if found == nil || target.Replay != nil || target.Build == nil || !found.HasDiffered() && !BuildsDiffer(leader, target) {
		return nil
	}
	return engine.ErrConflict.Because("that replica may have the last state that was acknowledged, and the leader's is in doubt: %s. "+
		"Let a replica without such a finding lead, or declare the leader's state right with 'diarchy group accept %s'; nothing was changed",
		found, group)
}

// DiesOfDamage reports whether a machine is down or halted because its database is damaged. It knows SQLite's own words, which
// the libraries of all languages and releases pass on.
func DiesOfDamage(m *service.MachineStatus) bool {
	var cause string
	if m.Halted != nil {
		cause = m.Halted.Cause
	}
	if m.State == "down" || m.State == "halted" {
		cause += "\n" + m.Err
	}
	return strings.Contains(cause, "file is not a database") || strings.Contains(cause, "database disk image is malformed") ||
		strings.Contains(cause, "malformed database schema")
}

// SoundFirst moves the replicas to the end whose state is in doubt, although they serve. It keeps the order otherwise.
func SoundFirst(nodes []engine.NodeID, d *service.DigestReport) {
	if d == nil {
		return
	}
	doubt := func(id engine.NodeID) int {
		if s := d.States.Standing(id); s.Differs || s.Damaged {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(nodes, func(a, b engine.NodeID) int { return doubt(a) - doubt(b) })
}
