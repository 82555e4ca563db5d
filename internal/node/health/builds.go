package health

import (
	"maps"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file judges what the replicas' replays have found (service.Replay).

const pastRewritten = "past-rewritten"

// keepsThePast reports whether a voter serves, and no replay of its own is known to have changed its state.
func keepsThePast(r service.ReplicaStatus) bool {
	return answers(&r) && isVoter(&r) && (r.Machine.State == "running" || r.Machine.State == "slow") && !r.Machine.Replay.HasDiffered()
}

// checkReplays says what has changed, and the ways out. Those give up one state or another, so none is a Command.
func (e *examination) checkReplays() {
	for i := range e.Replicas {
		r := &e.Replicas[i]
		var p *service.Problem
		switch found := r.Machine.Replay; {
		case found == nil:
			continue
		case found.Differs == 0:
			p = e.add(service.Note, "build-changed", r.Name, "replica %s: %s", r.Name, found)
			mention(p, "; if that is intended, '%s' clears this note", e.command("accept"))
			continue
		case found.Rewrites():
			p = e.add(service.Critical, pastRewritten, r.Name, "replica %s does not serve: %s. "+
				"Put the former build back and restart the node, which loses nothing; then give the new build a block of its own", r.Name, found)
			mention(p, ", and run '%s'", e.command("upgrade", "--plugin NAME@VERSION"))
		case found.Was == found.Now && r.Machine.State == "quarantined":
			continue // it has diverged, which is a problem already
		case found.Now.IsPlugin():
			p = e.add(service.Critical, "replay-differs", r.Name, "replica %s: %s. Put back the former interpreter and libraries, and restart the node", r.Name, found)
			mention(p, "; '%s' finds out what else the state machine depends on", "diarchy plugin verify")
		default:
			p = e.add(service.Warning, "replay-differs", r.Name, "replica %s: %s. Unless that is intended, start the node's previous binary again", r.Name, found)
		}
		if slices.ContainsFunc(e.Replicas, keepsThePast) {
			mention(p, ". Or '%s' gives it the state of the replicas that still serve", e.command("rebuild", r.Name))
		} else {
			mention(p, ". Or '%s' gives up the former results, and keeps the present state", e.command("accept"))
		}
	}
}

const libraryUnsafe = "library-unsafe"

func (e *examination) checkLibrary() {
	for i := range e.Replicas {
		if m := &e.Replicas[i].Machine; m.LibraryBug != "" {
			p := e.add(service.Warning, libraryUnsafe, "", "the build %s has an outdated copy of the SDK: %s",
				strings.TrimPrefix(m.Machine, service.DeployedPrefix), m.LibraryBug)
			mention(p, ". Renew the project's copy and deploy it again: see '%s'", "diarchy plugin renew --help")
			return
		}
	}
}

// checkInterpreters notes a difference that may make the replicas diverge.
func (e *examination) checkInterpreters() {
	nodes := map[string][]string{}
	for i := range e.Replicas {
		if r := &e.Replicas[i]; r.Machine.Interpreter != "" {
			nodes[r.Machine.Interpreter] = append(nodes[r.Machine.Interpreter], r.Name)
		}
	}
	if len(nodes) < 2 {
		return
	}
	var parts []string
	for _, interpreter := range slices.Sorted(maps.Keys(nodes)) {
		parts = append(parts, interpreter+" on "+series(nodes[interpreter], "and"))
	}
	e.add(service.Note, "interpreters-differ", "", "the state machines run on different interpreters, which may compute differently: %s", strings.Join(parts, "; "))
}

// An Acceptance is what a leader must do to accept its group's present state.
type Acceptance struct {
	// Imposes is true if the leader's state must replace those of all other members.
	Imposes bool
	// Reporting has the members whose reports end without a rebuild, unless one is imposed on them.
	Reporting []engine.NodeID
}

// Accept decides on a request to accept a group's present state. While only some replicas have changed, the others
// serve the state that was acknowledged, and it refuses: the group has no other state to accept.
func Accept(group string, leader engine.NodeID, members []service.ReplicaStatus) (a Acceptance, err error) {
	status := groupCommand("status", group)
	a.Imposes = slices.ContainsFunc(members, func(r service.ReplicaStatus) bool { return r.Machine.Replay.HasDiffered() })
	for _, r := range members {
		switch m := &r.Machine; {
		case r.Reachable && (m.State == "starting" || m.State == "replaying"):
			return Acceptance{}, engine.ErrConflict.Because("a replica has not finished its replay: wait, and see '%s'; nothing was changed", status)
		case a.Imposes && keepsThePast(r):
			return Acceptance{}, engine.ErrConflict.Because("only some replicas have changed, and the others still serve the state that was acknowledged: "+
				"put the former build back, or give the changed ones that state with '%s'; see '%s'; nothing was changed", groupCommand("rebuild", group, "NODE"), status)
		case a.Imposes && r.Node == leader && (m.State == "down" || m.State == "halted"):
			return Acceptance{}, engine.ErrConflict.Because("the leader's state machine is %s, so it has no state to accept: see '%s'; nothing was changed", m.State, status)
		case m.Replay != nil && (a.Imposes || !hasDiverged(&r)):
			a.Reporting = append(a.Reporting, r.Node)
		}
	}
	return a, nil
}

// hasDiverged reports whether a replica is quarantined or disputed, which the end of a mere note must not undo.
func hasDiverged(r *service.ReplicaStatus) bool {
	return r.Digests != nil && (r.Digests.Quarantined(r.Node) || r.Digests.Disputed() > 0)
}

// upgradeCommand gives the group another build. Nodes know a deployed one by no plugin's name.
func (e *examination) upgradeCommand() string {
	if service.IsDeployed(e.group.Machine) {
		return "diarchy deploy PATH --group " + e.Name
	}
	return e.command("upgrade", "--plugin NAME@VERSION")
}
