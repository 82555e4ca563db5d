package report

import (
	"slices"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// cost describes how the page shows one figure of compare.Cost.
type cost struct {
	title, note string
	parts       []func(compare.Cost) *float64
	words       func(float64) string
	// isJudged is true for the cost that the section's sentence compares at every load.
	isJudged bool
}

const perOperation = "per operation"

var costs = []cost{
	{"CPU time", perOperation, []func(compare.Cost) *float64{
		func(c compare.Cost) *float64 { return c.LeaderCPUus },
		func(c compare.Cost) *float64 { return c.FollowersCPUus },
		func(c compare.Cost) *float64 { return c.MachinesCPUus },
	}, figure.Micros, true},
	one("Syncs", perOperation, figure.Short, func(c compare.Cost) *float64 { return c.Fsyncs }),
	one("Bytes to disk", perOperation, figure.Bytes, func(c compare.Cost) *float64 { return c.DiskBytes }),
	one("Bytes on the wire", perOperation, figure.Bytes, func(c compare.Cost) *float64 { return c.WireBytes }),
	one("Allocations", perOperation, figure.Short, func(c compare.Cost) *float64 { return c.Allocs }),
	one("Memory", "of the largest node", figure.Bytes, func(c compare.Cost) *float64 { return c.RSSBytes }),
}

func one(title, note string, words func(float64) string, of func(compare.Cost) *float64) cost {
	return cost{title, note, []func(compare.Cost) *float64{of}, words, false}
}

// typical returns the parts of a cost and their sum. It uses only the rounds in which the cost was measured.
func (c cost) typical(l compare.Load) (parts []float64, whole float64) {
	var rounds [][]float64
	for _, r := range l.Rounds {
		round, isMeasured := make([]float64, len(c.parts)), false
		for i, of := range c.parts {
			if v := of(r.Cost); v != nil {
				round[i], isMeasured = *v, true
			}
		}
		if isMeasured && r.Problem == "" {
			rounds = append(rounds, round)
		}
	}
	parts = typicalParts(rounds)
	return parts, bar{parts: parts}.whole()
}

// costs shows the CPU time at every load, and the other costs at the load with the most clients, where they matter most.
// It ignores the loads with a fixed rate.
func (p *page) costs() []section {
	loads := p.sorted(false)
	if len(loads) == 0 {
		return nil
	}
	var places []string
	for _, l := range loads {
		places = append(places, l.At())
	}
	places = slices.Compact(places)
	s := section{ID: "cost", Title: "Costs", Says: p.finding(compare.Costs, "").Text, Halves: true,
		Note: "Shorter is better. Costs per operation are for all nodes together. CPU time, from dark to pale: leader, followers, state machines."}
	for _, c := range costs {
		shown := places[len(places)-1:]
		if c.isJudged {
			shown = places
		}
		for _, at := range shown {
			var rows []bar
			for _, l := range loads {
				if parts, whole := c.typical(l); whole > 0 && l.At() == at {
					rows = append(rows, bar{p.marked(l.Engine), engineInk(p.engine(l.Engine)), parts, c.words(whole), p.wrong[l.Engine]})
				}
			}
			if note := c.note + " at " + at; len(rows) > 0 {
				s.Pictures = append(s.Pictures, barPicture(half, c.title, note, c.title+" "+note+". "+s.Says, rows))
			}
		}
	}
	if len(s.Pictures) == 0 {
		return nil
	}
	return []section{p.checked(s, p.at(false))}
}

var ways = []struct{ way, title string }{
	{"log", "Catching up by the log"}, {"snapshot", "Catching up by a snapshot"}, {"new", "A new replica"},
}

func (p *page) recoveries() []section {
	s := section{ID: "recovery", Title: "Catching up", Says: p.finding(compare.Recoveries, "").Text, Halves: true, Note: "Time until a replica has caught up with the others. Shorter is better."}
	for _, w := range ways {
		var rows []bar
		note := ""
		for _, e := range p.Engines {
			var rounds []float64
			for _, r := range p.Recoveries {
				if r.Engine == e.Name && r.Way == w.way && r.Problem == "" && r.TookS > 0 {
					rounds, note = append(rounds, r.TookS), figure.Short(float64(r.Entries))+" entries"
				}
			}
			if took := compare.Typical(rounds); took > 0 {
				rows = append(rows, bar{p.marked(e.Name), engineInk(p.engine(e.Name)), []float64{took}, figure.Seconds(took), p.wrong[e.Name]})
			}
		}
		if len(rows) == 0 {
			continue
		}
		s.Pictures = append(s.Pictures, barPicture(half, w.title, note, w.title+". "+s.Says, rows))
	}
	if len(s.Pictures) == 0 {
		return nil
	}
	return []section{p.checked(s, nil)}
}
