package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/donor"
)

// SkipRisk returns why a client may have been told of the command at which a group is halted, or "" if the members
// prove that none was. It gets all members. The second result is true if the risk may be gone once they have all
// come to the command.
//
// Only a leader answers, but any member may have led. One that is silent proves nothing, and one that has restarted
// has forgotten what it answered. What is enough depends on what the crash blames:
//
//	the command   it would have crashed anywhere and at any time: its proposer has not answered it, or all members are halted at it
//	nothing       its proposer has not answered it
//	a node        another may have executed it, or the same one earlier: both, and no member has forgotten
//
// A backup that does not load may always be the node's fault.
func SkipRisk(at *service.HaltedCommand, members []service.ReplicaStatus) (why string, mayPass bool) {
	var unanswered, unexplained, blamesNode bool
	var elsewhere, restarted *service.ReplicaStatus
	for i, m := range members {
		switch h := m.Machine.Halted; {
		case !m.Reachable:
			return fmt.Sprintf("node %s does not answer, and may have executed it", m.Name), false
		case at.PassedBy(m):
			return fmt.Sprintf("an earlier state machine of node %s has executed it", m.Name), false
		case h == nil || h.Position != at.Position:
			elsewhere = &members[i]
		case h.ByNewBuild:
			return fmt.Sprintf("the former build on node %s may have executed it", m.Name), false
		default:
			unanswered, unexplained = unanswered || h.Unanswered, unexplained || h.Unexplained
			blamesNode = blamesNode || h.NodeFault != "" || h.Restore
			if h.InReplay {
				restarted = &members[i]
			}
		}
	}
	switch {
	case !blamesNode && (unanswered || elsewhere == nil && !unexplained):
		return "", false
	case elsewhere != nil:
		return fmt.Sprintf("the state machine of node %s has not come to it, and may have executed it before a restart", elsewhere.Name), true
	case restarted != nil:
		return fmt.Sprintf("node %s may have executed it before a restart, while that node was healthy", restarted.Name), false
	case !unanswered:
		return "the leader that took it is no longer a member, or does not say whether it has answered it", false
	}
	return "", false
}

// halts returns the command at which replicas are halted, or nil, their nodes, and what the crashes blame on those.
func (e *examination) halts() (at *service.HaltedCommand, nodes, faults []string) {
	for i := range e.Replicas {
		// In any other state, the machine has not reached the command yet, or the group has decided about it.
		// Damage is not the command's fault, so no skip must be advised for it.
		if m := &e.Replicas[i].Machine; m.Halted != nil && m.State == "halted" && !donor.DiesOfDamage(m) {
			at, nodes = m.Halted, append(nodes, e.Replicas[i].Name)
			if at.NodeFault != "" {
				faults = append(faults, fmt.Sprintf("the %s of node %s", at.NodeFault, e.Replicas[i].Name))
			}
		}
	}
	return at, nodes, faults
}

// checkHalted says what to do about a command that crashes the machines of a group.
func (e *examination) checkHalted() {
	at, nodes, faults := e.halts()
	isSymptom := func(p service.Problem) bool {
		return p.Name == nameOf(service.MachineDown) && slices.Contains(nodes, p.Node)
	}
	if at == nil {
		return
	}
	deployed, deploy := service.IsDeployed(e.group.Machine), e.upgradeCommand()
	resolve := e.command("resolve", "--at", fmt.Sprint(at.Number))
	upgrade := resolve + " --upgrade NAME@VERSION"
	mend, limit := upgrade, "the plugin's batch_deadline"
	if deployed {
		mend, limit = deploy, "deploy.batch_deadline"
	}
	risk, mayPass := SkipRisk(at, e.Replicas)
	blame := "the crash blames " + strings.Join(faults, " and ") + ". Fix that, and the state machine resumes automatically"
	switch passed := slices.ContainsFunc(e.Replicas, at.PassedBy); {
	case passed && len(faults) > 0:
		e.add(service.Warning, "halted-on-some", "", "some replicas are halted at %s: %s", at.What(), blame)
	case passed && at.TimedOut:
		e.add(service.Warning, "halted-on-some", "", "%s exceeds the state machine's time limit on %s: raise %s there, and restart one node at a time",
			at.What(), series(nodes, "and"), limit)
	case passed:
		e.add(service.Warning, "halted-on-some", "", "%s crashes the state machine on some replicas but not on others: "+
			"look for a difference between their nodes (memory, versions), not at the command", at.What())
	case at.Restore && risk != "" && !mayPass:
		e.addInstead(isSymptom, "halted", "the group executes nothing: its state machine cannot load the backup of %s. The replicas try again "+
			"automatically. The restore may have been acknowledged, because %s: bring every member back, and look at the state machine's error. "+
			"If no member has the backup, as after a failover, a restore of the same file supplies it", at.What(), risk)
	case at.Restore:
		mention(e.addInstead(isSymptom, "halted", "the group executes nothing: its state machine cannot load the backup of %s. "+
			"The replicas try again automatically", at.What()),
			"; '%s' cancels the restore, and the group keeps the state that it had", resolve+" --skip")
	case len(faults) > 0:
		p := e.addInstead(isSymptom, "halted", "the group executes nothing: its state machine crashes on %s, and %s", at.What(), blame)
		mention(p, ". If the state machine's own code causes the error, '%s' continues with a fixed version", mend)
		if at.NodeFault == "memory" && !at.Tick && risk == "" {
			mention(p, ". If the command asks for too much memory, '%s' continues without it", resolve+" --skip")
		}
	case at.ByNewBuild:
		mention(e.addInstead(isSymptom, "halted", "the group executes nothing: a new build of its state machine crashes on %s, "+
			"which was in the log before it. Put the former build back and restart the node, which loses nothing. "+
			"A skip may undo what clients were told", at.What()),
			". If the former build is gone, '%s' continues with a fixed one", upgrade)
	case at.TimedOut:
		p := e.addInstead(isSymptom, "halted", "the group executes nothing: %s exceeds the state machine's time limit. "+
			"Raise %s and restart the nodes one at a time", at.What(), limit)
		mention(p, ", or run '%s' with a fixed version", mend)
		if !at.Tick && risk == "" {
			mention(p, ". As a last resort, '%s' drops it permanently", resolve+" --skip")
		}
	case at.Tick:
		mention(e.addInstead(isSymptom, "halted", "the group executes nothing: its state machine crashes on %s, a time update", at.What()),
			"; '%s' switches to another version", mend)
	case risk != "" && !mayPass:
		mention(e.addInstead(isSymptom, "halted", "the group executes nothing: its state machine crashes on %s. "+
			"A skip could lose an acknowledged write, because %s", at.What(), risk),
			"; bring every member back, or let '%s' execute it with a fixed version", mend)
	default:
		p := e.addInstead(isSymptom, "halted", "the group executes nothing: its state machine crashes on %s", at.What())
		mention(p, "; check the command, then run '%s' to continue without it", resolve+" --skip")
		e.mentionOtherWaysOn(p, deploy)
	}
}

// mentionOtherWaysOn follows the advice to skip a command.
func (e *examination) mentionOtherWaysOn(p *service.Problem, deploy string) {
	if service.IsDeployed(e.group.Machine) {
		mention(p, ", or '%s' to execute it with a fixed build", deploy)
	} else {
		p.Text += ", or replace --skip by '--upgrade NAME@VERSION' to execute it with another version of the state machine"
	}
	if e.OnCrash != service.Skip {
		p.Text += fmt.Sprintf("; after '%s' the group automatically skips later commands that throw", e.command("on-crash", "skip"))
	}
}
