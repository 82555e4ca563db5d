package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/operation"
)

// People and scripts run a problem's Command without reading on. So the cluster must accept it now,
// and it must give up no node and no data. Any other command stands only in the problem's text.

// advise appends a sentence with a command to a problem, and makes that its Command.
func advise(p *service.Problem, sentence, command string) {
	mention(p, sentence, command)
	p.Command = command
}

// mention appends a sentence with a command that the operator must think about first.
func mention(p *service.Problem, sentence, command string) { p.Text += fmt.Sprintf(sentence, command) }

func (e *examination) command(verb string, args ...string) string {
	return groupCommand(verb, e.Name, args...)
}

func groupCommand(verb, group string, args ...string) string {
	return strings.Join(append([]string{"diarchy group", verb, group}, args...), " ")
}

func (e *examination) hasFixedMembers() bool { return e.group.HasFixedMembers(e.state) }

const fixedMembers = "the group's engine cannot change its members"

// mentionRestore is for a replica that would have to be replaced, in a group with fixed members. A switch of engines is no
// way out, because it needs every member.
func (e *examination) mentionRestore(p *service.Problem) {
	p.Text += "; " + fixedMembers + ", so if the replica is permanently lost, "
	if e.System {
		mention(p, "restore a backup into a new cluster: see '%s'", "diarchy backup --help")
	} else {
		mention(p, "stop its writers, run '%s', restore that into a new group, and destroy this one", e.command("snapshot save", "FILE"))
		p.Text += fmt.Sprintf(": it keeps the cluster below feature level %d, from which replicas of such groups can be replaced", level.MembersByEras)
	}
}

// mentionSwitch is for a problem that only other members would end, in a group with fixed members.
func (e *examination) mentionSwitch(p *service.Problem) {
	p.Text += "; " + fixedMembers
	if !e.System {
		mention(p, ", see '%s'", "diarchy group engine --help")
	}
}

// The verbs of 'diarchy group', by what they need.
var (
	changeMembers = []string{"add-learner", "promote", "remove", "replace"}
	needCatalogue = append([]string{"quota"}, changeMembers...)
	needLeader    = append([]string{"rebuild"}, needCatalogue...)
)

// postpone takes back the commands with these verbs from a group's problems, and says when they will work.
func postpone(problems []service.Problem, verbs []string, when string) {
	for i := range problems {
		p := &problems[i]
		has := func(verb string) bool { return strings.HasPrefix(p.Command, groupCommand(verb, p.Groups[0])+" ") }
		if slices.ContainsFunc(verbs, has) || p.Command == rebalanceCommand { // that needs all that any of the verbs needs
			quoted := "'" + p.Command + "'"
			p.Text, p.Command = strings.Replace(p.Text, quoted, quoted+" (once "+when+")", 1), groupCommand("status", p.Groups[0])
		}
	}
}

// postponeRefused takes back the commands that the group would refuse now.
func (e *examination) postponeRefused() {
	switch busy := operation.Blocker(operation.Move, e.group, e.GroupStatus); {
	case !HasLeader(e.GroupStatus) || e.countVoters().live < quorum(e.Health.Voters):
		postpone(e.found, needLeader, "the group has a leader and a quorum")
	case busy != operation.None:
		postpone(e.found, changeMembers, "the "+string(busy)+" has ended")
	}
}
