package explorer

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// A situation is one that many bugs need.
type situation int

const (
	secondElection situation = iota
	leadsAgain
	lateMessage
	install
	installOverConflict
	situations
)

var situationTexts = [situations]string{
	secondElection:      "a second election",
	leadsAgain:          "a leader that leads again after another",
	lateMessage:         "a message that reaches a candidate or leader a term late",
	install:             "an installed snapshot",
	installOverConflict: "a snapshot over conflicting entries",
}

// reached is what happened in one run.
type reached struct {
	situations [situations]bool
	delivered  []string // the names of messages
}

func (r *reached) note(s situation, hasHappened bool) {
	r.situations[s] = r.situations[s] || hasHappened
}

func (r *reached) delivery(name string) {
	if !slices.Contains(r.delivered, name) {
		r.delivered = append(r.delivered, name)
	}
}

// coverage counts the runs in which something happened.
type coverage struct {
	runs       int
	situations [situations]int
	delivered  map[string]int
}

func (c *coverage) add(r *reached) {
	c.runs++
	for s, hasHappened := range r.situations {
		if hasHappened {
			c.situations[s]++
		}
	}
	for _, name := range r.delivered {
		c.delivered[name]++
	}
}

func (c *coverage) describe(spec protocol.Spec) string {
	var b strings.Builder
	fmt.Fprintf(&b, "no bug in %d runs. Runs that had, among the faults:\n", c.runs)
	for s, runs := range c.situations {
		fmt.Fprintf(&b, "%8d %s\n", runs, situationTexts[s])
	}
	fmt.Fprintf(&b, "%8d a leadership transfer\n", c.delivered[reflect.TypeFor[node.KitHandover]().Name()])
	var delivered, missing []string
	for _, m := range spec.Messages {
		if name := reflect.TypeOf(m).Name(); c.delivered[name] > 0 {
			delivered = append(delivered, fmt.Sprintf("%s %d", name, c.delivered[name]))
		} else {
			missing = append(missing, name)
		}
	}
	if len(delivered) > 0 {
		fmt.Fprintf(&b, "runs that delivered each message: %s\n", strings.Join(delivered, ", "))
	}
	if len(missing) > 0 {
		fmt.Fprintf(&b, "NEVER DELIVERED to another replica: %s\n", strings.Join(missing, ", "))
	}
	return b.String()
}
