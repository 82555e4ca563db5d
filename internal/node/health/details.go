package health

import (
	"slices"

	"github.com/diarchy/diarchy/framework/service"
)

// withDetails are the problems whose text gives a group's own commands, consumers, sizes or nodes. They merge only if the texts are equal.
var withDetails = []string{
	"backlog-full", "backlog-nearly-full", "consumer-lags", "consumer-rewound", "data-inconsistent", "disputed", "even-voters",
	"halted-on-some", "keys-full", "machine-down", "moving", "near-key-limit", "near-quota", "no-room-to-reload", "quarantined", "quota-ignored",
	statesDiffer, "switch-slow", "timers-lag",
}

// detailedGroupsMax is how many groups can have their own texts for one kind of problem.
const detailedGroupsMax = 4

func hasDetails(p *service.Problem) bool {
	return len(p.Groups) == 1 && slices.Contains(withDetails, p.Name)
}

// limitDetails gives the problems of all further groups one text, so that they merge.
func limitDetails(all []service.Problem) []service.Problem {
	type kind struct{ name, node string }
	groups, texts := map[kind][]string{}, map[kind][]string{}
	out := slices.Clone(all)
	for i := range out {
		p := &out[i]
		switch k := (kind{p.Name, p.Node}); {
		case !hasDetails(p), slices.Contains(texts[k], p.Text):
		case slices.Contains(groups[k], p.Groups[0]):
			texts[k] = append(texts[k], p.Text)
		case len(groups[k]) < detailedGroupsMax:
			groups[k], texts[k] = append(groups[k], p.Groups[0]), append(texts[k], p.Text)
		default:
			p.Text = "the same problem with other details, which 'diarchy group status GROUP' shows"
		}
	}
	return out
}
