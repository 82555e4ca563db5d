package health

import "github.com/diarchy/diarchy/framework/service"

// checkOverload looks at every replica, because followers answer queries too.
func (e *examination) checkOverload() {
	for i := range e.Replicas {
		r := &e.Replicas[i]
		e.checkRates(r.Name, "commands", r.Overload.Commands)
		e.checkRates(r.Name, "queries", r.Overload.Queries)
	}
}

func (e *examination) checkRates(node, what string, r service.Rates) {
	if r != (service.Rates{}) {
		e.add(service.Warning, "overloaded", node, "the state machine on %s is overloaded: it is offered %.0f %s a second and serves %.0f; the others are rejected as busy",
			node, r.Offered, what, r.Served)
	}
}
