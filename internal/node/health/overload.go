package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
)

// checkOverload looks at every replica, because followers answer queries too.
func (e *examination) checkOverload() {
	for i := range e.Replicas {
		r := &e.Replicas[i]
		excess := slices.Concat(describeRates("commands", r.Overload.Commands), describeRates("queries", r.Overload.Queries))
		if len(excess) > 0 {
			e.add(service.Warning, "overloaded", r.Name, "the state machine on %s is overloaded: %s", r.Name, strings.Join(excess, "; "))
		}
	}
}

// describeRates returns nothing if there is no overload.
func describeRates(what string, r service.Rates) []string {
	if r == (service.Rates{}) {
		return nil
	}
	if r.Offered == r.Served {
		return []string{fmt.Sprintf("it serves %.0f %s a second, which queue for up to %.1f s", r.Served, what, r.Wait.Seconds())}
	}
	return []string{fmt.Sprintf("it is offered %.0f %s a second and serves %.0f; the others are rejected as busy", r.Offered, what, r.Served)}
}
