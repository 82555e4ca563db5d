package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file says why a group does not serve, or is close to that. One cause is one problem, so these
// checks come after those of the replicas, and take their problems in.

// The names that more than one rule uses.
const (
	unreachable  = string(service.Unreachable)
	noLeader     = "no-leader"
	quorumAtRisk = "quorum-at-risk"
)

// voterCount sorts a group's voters by what would bring them back.
type voterCount struct {
	live    int
	retried int      // stopped; their nodes open them again
	damaged []string // they cannot vote until the others have repaired them
	absent  []string // their nodes do not answer, and may still have their data
}

func (e *examination) countVoters() (c voterCount) {
	for i := range e.Replicas {
		switch r := &e.Replicas[i]; {
		case !isVoter(r) && e.Health.Voters > 0: // if no replica has told the members, any may be a voter
		case r.Reachable && r.AwaitsRepair && e.Leader == "":
			c.damaged = append(c.damaged, r.Name)
		case answers(r):
			c.live++
		case mayReopen(r):
			c.retried++
		case !r.Reachable && e.state.Successor(r.Node) == "":
			c.absent = append(c.absent, r.Name)
		}
	}
	slices.Sort(c.absent)
	slices.Sort(c.damaged)
	return c
}

func (e *examination) checkQuorum() {
	h, c, inMemory := &e.Health, e.countVoters(), e.SettingsAt(e.Term).Durability == "memory"
	need := quorum(h.Voters)
	if e.Leader == "" {
		e.add(service.Critical, noLeader, "", "the group has no leader: it takes no commands now")
	}
	isSymptom := func(p service.Problem) bool {
		return lacksQuorum(p) || p.Name == unreachable && slices.Contains(c.absent, p.Node)
	}
	switch {
	case h.Voters == 0 && (c.live > 0 || len(c.absent) == 0):
	case h.Voters == 0:
		e.addInstead(isSymptom, noLeader, "no replica answers: %s", bringBack(c.absent, len(c.absent), inMemory))
	case c.live < need && c.live+c.retried >= need:
		e.addInstead(lacksQuorum, "quorum-lost-for-now",
			"the quorum is lost for now: %d of %d voters are live, %d are needed; it returns with the stopped replicas", c.live, h.Voters, need)
	case c.live < need && c.live+c.retried+len(c.absent) >= need:
		p := e.addInstead(isSymptom, "quorum-lost", "the quorum is lost: %s", bringBack(c.absent, need-c.live-c.retried, inMemory))
		if !inMemory {
			mention(p, ". If that can never be done, see '%s'", "diarchy group recover --help")
		}
	case c.live < need && len(c.damaged) > 0:
		e.addInstead(lacksQuorum, "quorum-lost", "the quorum is lost: %s cannot vote with a damaged log, and too few voters are intact to elect a leader that repairs it. "+
			"Repair the disk or put the missing file back, and restart the node; otherwise recover the group with all voters as peers, which keeps the most complete log",
			series(c.damaged, "and")).Command = "diarchy group recover --help"
	case c.live < need:
		e.addInstead(lacksQuorum, "quorum-lost", "the quorum is lost: %d of %d voters are live, %d are needed; if the others are permanently gone, see 'diarchy group recover'",
			c.live, h.Voters, need).Command = "diarchy group recover --help"
	case slices.ContainsFunc(e.found, named("halted")), e.lacksOnlyStragglers():
	case isStoppedByDispute(e.GroupStatus, Of(e.GroupStatus, e.Leader).Digests):
	case !h.Serves && e.Leader != "":
		e.addLeaderDown()
	case h.Serves && h.Survives == 0 && h.Voters > 2:
		e.addRisk()
	}
	if e.Leader == "" && inMemory && slices.ContainsFunc(e.Replicas, func(r service.ReplicaStatus) bool { return e.state.Successor(r.Node) != "" }) {
		e.addInstead(named(noLeader), "memory-lost", "the group has no leader. Its log is in memory, and a replica that is gone cannot help to elect one: if none is elected, "+
			"save the state of a replica that still runs (group snapshot save --stale) and restore it into a new group").Command = e.command("snapshot save", "FILE --stale")
	}
}

// lacksQuorum reports whether a problem follows from any loss of the quorum.
func lacksQuorum(p service.Problem) bool {
	return p.Name == noLeader || strings.HasSuffix(p.Text, engine.WarningNoQuorum)
}

// bringBack tells the operator to start enough of the absent nodes.
func bringBack(absent []string, lacking int, inMemory bool) string {
	all := series(absent, "and")
	which := all
	switch {
	case inMemory:
		return all + " cannot be reached; repair the network. A node that has stopped has lost this log, which is in memory: then restart no other, and see 'diarchy group snapshot save --help'"
	case lacking == 1:
		which = series(absent, "or")
	case lacking < len(absent):
		which = fmt.Sprintf("%d of them", lacking)
	}
	return fmt.Sprintf("%s cannot be reached; start %s, or repair the network", all, which)
}

// series returns a text such as "a, b or c".
func series(names []string, conjunction string) string {
	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + " " + conjunction + " " + names[last]
}

func named(name string) func(service.Problem) bool {
	return func(p service.Problem) bool { return p.Name == name }
}

func symptomOf(p *service.Problem) service.Symptom {
	return service.Symptom{Name: p.Name, Severity: p.Severity, Node: p.Node}
}

// addInstead notes a critical problem in the place of its symptoms.
func (e *examination) addInstead(isSymptom func(service.Problem) bool, name, format string, args ...any) *service.Problem {
	var covers []service.Symptom
	for _, p := range e.found {
		if isSymptom(p) && p.Name != name {
			covers = append(covers, symptomOf(&p))
		}
	}
	e.found = slices.DeleteFunc(e.found, isSymptom)
	p := e.add(service.Critical, name, "", format, args...)
	p.Covers = covers
	return p
}

// causeOf returns the problem that says why a replica does not work, or nil.
func (e *examination) causeOf(r *service.ReplicaStatus) *service.Problem {
	for i := range e.found {
		if p := &e.found[i]; p.Node == r.Name && slices.Contains([]string{nameOf(r.Condition), "gone", "not-placed", "quarantined", pastRewritten, "stands-aside", filesGone}, p.Name) {
			return p
		}
	}
	return nil
}

func (e *examination) addLeaderDown() {
	const name, text = "leader-down", "the group's leader does not serve: "
	leader := Of(e.GroupStatus, e.Leader)
	p := e.causeOf(leader)
	switch {
	case p != nil:
		p.Covers = append(p.Covers, symptomOf(p))
		p.Name, p.Severity, p.Text = name, service.Critical, text+p.Text
	case leader.Condition.Works():
		e.add(service.Critical, name, leader.Name, text+"replica %s has stepped down, and its successor is not known yet", leader.Name)
		return
	default:
		p = e.add(service.Critical, name, leader.Name, text+"%s", Describe(leader))
	}
	if HasLeader(e.GroupStatus) && e.Health.Voters > 1 && catalogue.RestrictionsOf(e.state, e.Engine).NoTransfer {
		p.Text += ". The group's engine cannot transfer leadership: restart node " + leader.Name + " to force an election"
	}
}

// atRisk is the symptom of every problem that leaves a group with a bare majority.
var atRisk = service.Symptom{Name: quorumAtRisk, Severity: service.Warning}

func (e *examination) addRisk() {
	text := fmt.Sprintf("quorum is at risk: %d of %d voters work; one more lost and the group stops", e.Health.Working, e.Health.Voters)
	if need := quorum(e.Health.Voters); e.Health.Working < need {
		text = fmt.Sprintf("quorum is at risk: only %d of %d voters work, and %d are needed; commands may wait or fail until more do", e.Health.Working, e.Health.Voters, need)
	}
	for i := range e.Replicas {
		r := &e.Replicas[i]
		if p := e.causeOf(r); p != nil && isVoter(r) && !r.Condition.Works() {
			p.Text, p.Covers = p.Text+". The "+text, append(p.Covers, atRisk)
			return
		}
	}
	e.add(service.Warning, quorumAtRisk, "", "the %s", text)
}

// Forming is the name of the note that a new group has in place of its problems.
const Forming = "forming"

// NewFor is how long a new group may take to start its replicas and to elect its first leader.
const NewFor = 10 * time.Second

// isForming reports whether a group has just been created, and needs only time.
func (e *examination) isForming(reports Reports) bool {
	isNew, elected := false, false
	for i := range e.Replicas {
		r := &e.Replicas[i]
		isNew, elected = isNew || reports[r.Node].New, elected || r.Leader != "" || len(r.Leaderships) > 0
	}
	if !isNew || e.Health.Serves && e.Health.Working == e.Health.Voters {
		return false
	}
	return !slices.ContainsFunc(e.Replicas, func(r service.ReplicaStatus) bool {
		switch r.Condition {
		case service.Unreachable: // its node may not have heard of the group yet
			return elected || slices.Contains(e.away, r.Node)
		case service.MachineDown:
			return !isFirstLoad(&r)
		case service.Fit, service.Starting, service.Behind, service.CutOff:
			return r.Number > 0
		}
		return true
	})
}
