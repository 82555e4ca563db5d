package health

import (
	"slices"
	"time"
)

// ClockFar is the difference from which two clocks disagree about the time.
const ClockFar = 5 * time.Second

// Clocks is what a node knows of the time. Each duration says how far a clock is ahead of the node's own.
type Clocks struct {
	// Others has the nodes that have told their time.
	Others []time.Duration
	// Nodes counts all nodes of the cluster, with this one.
	Nodes int
	// Agreed is the last time that a majority agreed on, plus the time since then; nil if there is none.
	Agreed *time.Duration
}

// medians returns all clocks in order, with the node's own, and those in the middle, which count as right.
// Of an even number, Correction takes the earlier one, because a group cannot take a late time back. Skew takes
// the later one, as released leaders do: leaders that disagreed would pass leadership back and forth.
func (c Clocks) medians() (all []time.Duration, earlier, later time.Duration) {
	all = append([]time.Duration{0}, c.Others...)
	slices.Sort(all)
	return all, all[(len(all)-1)/2], all[len(all)/2]
}

// Skew is for a leader, whose clock must be much nearer to the others' than ClockFar. It returns how far the right
// clock is ahead of the node's. All leaders find the same one, so they do not pass leadership round in a circle.
// Of two clocks nobody can tell which is right: Skew then returns the other, and false.
func (c Clocks) Skew() (ahead time.Duration, known bool) {
	if len(c.Others) == 1 {
		return c.Others[0], false
	}
	_, _, median := c.medians()
	return median, len(c.Others) > 1
}

// Correction returns what the node adds to its clock to get the cluster's time, and whether a majority
// of the nodes agrees on that time. It is 0 unless the clock is more than ClockFar off.
//
// Without a majority, the last agreement counts. Without that too, the earliest clock counts, because a
// group cannot take a late time back.
func (c Clocks) Correction() (add time.Duration, agreed bool) {
	all, median, _ := c.medians()
	hasMajority := func(clock time.Duration) bool {
		near := slices.DeleteFunc(slices.Clone(all), func(d time.Duration) bool { return (d - clock).Abs() > ClockFar })
		return len(near) > 1 && 2*len(near) > c.Nodes
	}
	switch {
	case hasMajority(median):
		add, agreed = median, true
	case c.Agreed != nil && c.Nodes > 1:
		add = *c.Agreed
	default:
		add = all[0]
	}
	if add.Abs() <= ClockFar {
		add = 0
	}
	return add, agreed
}

// ReadClock returns how far another clock is ahead of this node's, from a time that it showed between a
// question and its answer. A slow answer is never taken for a wrong clock, nor for a later time.
func ReadClock(theirs, asked, answered time.Time) time.Duration {
	least, most := theirs.Sub(answered), theirs.Sub(asked)
	if nearest := min(max(least, 0), most); nearest.Abs() <= ClockFar {
		return nearest
	}
	return least
}

// IsNearer reports whether the first time is nearer to a group's time than the second.
func IsNearer(first, second, group time.Time) bool {
	return first.Sub(group).Abs() < second.Sub(group).Abs()
}

// describeClock continues a sentence about a node whose clock is wrong.
func describeClock(ahead time.Duration) string {
	side := " ahead of"
	if ahead < 0 {
		side = " behind"
	}
	return "has a clock that is " + ahead.Abs().Round(time.Second).String() + side +
		" the cluster's time, so it takes the time from other nodes: check the nodes' time synchronization"
}
