package endurance

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// An Order is what a buyer has asked of the shop's web API, from the first attempt to the final response.
type Order struct {
	Span
	// Buyer has no other order.
	Buyer    string
	Attempts int
	// ID is what the shop has promised, or 0 if it has promised nothing.
	ID int
}

func (o Order) String() string {
	return fmt.Sprintf("%s, id %d after %d attempts, %v", o.Buyer, o.ID, o.Attempts, o.Span)
}

// AuditOrders compares a database at an instant with what the buyers were told. stored has the ids of each buyer's rows.
// All orders that began before that instant must have ended.
func (h History) AuditOrders(at time.Duration, stored map[string][]int) []string {
	found, unexplained := findings{}, maps.Clone(stored)
	for _, o := range h.Orders {
		delete(unexplained, o.Buyer)
		ids := stored[o.Buyer]
		var kind string
		switch {
		case len(ids) > 1:
			kind = "orders are stored more than once"
		case len(ids) == 0 && o.ID != 0 && o.End <= at:
			kind = "promised orders are lost"
		case len(ids) == 1 && ids[0] != o.ID:
			kind = "stored orders were not promised"
		case len(ids) == 1 && o.Begin > at:
			kind = "later orders are stored"
		default:
			continue
		}
		found.add(kind, fmt.Sprint(o, ", stored as ", ids))
	}
	for _, buyer := range slices.Sorted(maps.Keys(unexplained)) {
		found.add("orders are stored that nobody placed", buyer)
	}
	return found.list()
}

// ordersIn counts the orders that ended within the episodes, and those of them that a buyer had to repeat.
func (h History) ordersIn(episodes []Episode) (all, repeated int, slowest time.Duration) {
	for _, o := range h.Orders {
		if !slices.ContainsFunc(episodes, func(e Episode) bool { return e.has(o.End) }) {
			continue
		}
		all++
		if o.Attempts > 1 {
			repeated++
		}
		slowest = max(slowest, o.End-o.Begin)
	}
	return all, repeated, slowest
}
