package health

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	probationMin = 30 * time.Second
	probationMax = 10 * time.Minute
	// outagesKept is how long a node must work, after its outage or its probation, until its outages are forgotten.
	outagesKept = 10 * time.Minute
	// outagesApart is the least time between two outages. Nodes that see the same one differ a little about its times.
	outagesApart = time.Second
	// outagesMax bounds a count that another node has sent.
	outagesMax = 1 << 20
)

// Outages is the record of a node's recent outages, from which its probation follows. The zero value has none.
//
// No single node sees them all, because leaders see them and leaders change. So nodes merge their records. Merging
// a record again changes nothing, which lets them pass records back and forth.
type Outages struct {
	Count int
	// Began and Ended are those of the latest outage. Narrow is true if that was a narrow link.
	Began, Ended time.Time
	Narrow       bool
}

// Outage is the record of one outage.
func Outage(began, ended time.Time) Outages { return Outages{Count: 1, Began: began, Ended: ended} }

// GaveWay is the record of a node that has given way for a narrow link. That is enough for a probation.
func GaveWay(began, ended time.Time) Outages {
	return Outages{Count: 2, Began: began, Ended: ended, Narrow: true}
}

// Merge joins two records of the same node. Outages that overlap count once.
func (o Outages) Merge(other Outages) Outages {
	earlier, later := o, other
	if earlier.Ended.After(later.Ended) {
		earlier, later = later, earlier
	}
	switch {
	case earlier.IsForgotten(later.Began):
	case later.Began.Sub(earlier.Ended) >= outagesApart:
		later.Count = max(later.Count, earlier.Count+1)
	default:
		later.Count, later.Narrow = max(later.Count, earlier.Count), later.Narrow || earlier.Narrow
		if earlier.Began.Before(later.Began) {
			later.Began = earlier.Began
		}
	}
	return later
}

// probation is how long the probation lasts after the latest outage.
func (o Outages) probation() time.Duration {
	if o.Count < 2 {
		return 0
	}
	d := probationMin
	for i := 2; i < o.Count && d < probationMax; i++ {
		d *= 2
	}
	return min(d, probationMax)
}

// Probation returns how much longer the node is on probation, or 0.
func (o Outages) Probation(now time.Time) time.Duration {
	if o.probation() == 0 {
		return 0
	}
	return max(0, o.Ended.Add(o.probation()).Sub(now))
}

// IsForgotten reports whether an outage that begins now counts as the first.
func (o Outages) IsForgotten(now time.Time) bool {
	return o.Count == 0 || now.Sub(o.Ended) > o.probation()+outagesKept
}

// Report is what a node tells others of the record.
func (o Outages) Report(node engine.NodeID, now time.Time) service.Outages {
	return service.Outages{Node: node, Count: o.Count, Began: now.Sub(o.Began), Ended: now.Sub(o.Ended), Narrow: o.Narrow}
}

// ReadOutages is the inverse of Outages.Report.
func ReadOutages(r service.Outages, now time.Time) Outages {
	if r.Count <= 0 {
		return Outages{}
	}
	ended := max(0, r.Ended)
	return Outages{Count: min(r.Count, outagesMax), Began: now.Add(-max(r.Began, ended)), Ended: now.Add(-ended), Narrow: r.Narrow}
}

// describeProbation continues a sentence about a node. It returns "" unless the answers put the node on probation.
func (sv Survey) describeProbation(node engine.NodeID) string {
	now, longest := time.Unix(0, 0), Outages{} // any time will do, because the answers have ages
	for _, a := range sv {
		for _, r := range a.Info.Outages {
			if o := ReadOutages(r, now); a.Reached && r.Node == node && o.Probation(now) > longest.Probation(now) {
				longest = o
			}
		}
	}
	left, why := longest.Probation(now), "it keeps failing"
	if left == 0 {
		return ""
	}
	if longest.Narrow {
		why = "it has given up leadership because of a slow link"
	}
	return fmt.Sprintf("is on probation for another %s, because %s: place-leader and balance_leaders offer it no leadership",
		max(time.Second, left.Round(time.Second)), why)
}
