package compare

import "slices"

// batch is what is measured on one cluster, in the order of the fields.
type batch struct {
	work       Work
	loads      bool // and the placements
	trials     []trial
	recoveries bool
}

// batches returns the plan for one turn of a contestant.
func (c *Config) batches(x Contestant) []batch {
	loads := len(c.Loads) > 0 || c.Auto || c.Work.Layout != nil
	all := batchesOf(c.Work, c.Work.trials(c.Faults))
	all[0].recoveries = c.Recovery
	if all[0].work.injectable && !c.Work.Modelled() { // the support for such faults would cost the loads a little performance
		all = slices.Insert(all, 0, batch{work: c.Work})
	}
	all[0].loads = loads
	equal := c.Work
	equal.equalTimeouts = true
	again := slices.DeleteFunc(c.Work.trials(c.againWithEqualTimeouts(x)), func(t trial) bool { return !c.Work.hitsLeader(t) })
	all = append(all, batchesOf(equal, again)...)
	return slices.DeleteFunc(all, func(b batch) bool { return !b.loads && len(b.trials) == 0 && !b.recoveries })
}

// batchesOf returns a batch, perhaps empty, of the trials that can share a cluster, and then one for each other trial.
func batchesOf(w Work, trials []trial) []batch {
	shared := slices.DeleteFunc(slices.Clone(trials), func(t trial) bool { return t.alone })
	all := []batch{{work: w.withInjection(shared), trials: shared}}
	for _, t := range trials {
		if t.alone {
			all = append(all, batch{work: w.withInjection([]trial{t}), trials: []trial{t}})
		}
	}
	return all
}
