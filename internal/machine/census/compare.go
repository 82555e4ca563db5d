package census

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// ErrLost marks the error of [Compare].
var ErrLost = errors.New("the new version loses data")

// Compare names the fields that have fewer values after an upgrade than before. Values that have all
// moved to one other path are not lost. "drop" has the fields that may be lost, each as its name or as
// the end of its path, or "*" for all. If a census is nil, nothing can be said. Compare changes both.
func Compare(before, after *Census, drop []string) error {
	if before == nil || after == nil || slices.Contains(drop, each) {
		return nil
	}
	losses, _ := compare(before, after, drop).losses("", &before.root, &after.root)
	if len(losses) == 0 {
		return nil
	}
	var list, names []string
	for _, l := range losses {
		list = append(list, fmt.Sprintf("%s (%d of %d values)", l.field(), l.lost, l.of))
		names = append(names, l.field()[strings.LastIndex(l.field(), ".")+1:])
	}
	return fmt.Errorf("%w: its snapshot lacks the field %s. Let its Restore read the old form, or, if this is meant, add %s",
		ErrLost, shortList(list), dropFlags(names))
}

// listedMax is how many losses an error names.
const listedMax = 10

// dropFlags returns the flags that allow the losses which an error names, and no others.
func dropFlags(names []string) string {
	var flags []string
	for _, name := range names[:min(len(names), listedMax)] {
		if name == each {
			return "--drop-field '*', which turns this check off for all fields"
		}
		if flag := "--drop-field '" + name + "'"; !slices.Contains(flags, flag) {
			flags = append(flags, flag)
		}
	}
	return strings.Join(flags, " ")
}

func shortList(all []string) string {
	if len(all) > listedMax {
		all = append(all[:listedMax], fmt.Sprintf("%d more", len(all)-listedMax))
	}
	return strings.Join(all, ", ")
}

// compare finds out which values have moved.
func compare(before, after *Census, drop []string) *comparison {
	c := &comparison{before: before, after: after, drop: drop, gains: map[tally]int{}, moved: map[*path]bool{}}
	c.align(&before.root, &after.root)
	c.findMovedMaps(&before.root, &after.root)
	return c
}

type comparison struct {
	before, after *Census
	drop          []string
	gains         map[tally]int  // how many paths have gained just these values
	moved         map[*path]bool // see findMovedMaps
}

type loss struct {
	path     string
	lost, of int64
}

func (l loss) field() string {
	return cmp.Or(strings.TrimPrefix(strings.TrimRight(l.path, ".*"), "."), each)
}

func (p *path) at(name string) *path { return cmp.Or(p.below[name], new(path)) }

// align makes a map on one side a map on the other too, and notes the gains.
func (c *comparison) align(was, is *path) {
	if was.isMap || is.isMap {
		c.before.makeMap(was)
		c.after.makeMap(is)
	}
	if is.count > was.count {
		c.gains[is.minus(was.tally)]++
	}
	for name, p := range is.below {
		c.align(was.at(name), p)
	}
}

// claim reports whether a path has gained just these values. Each gain explains only one loss.
func (c *comparison) claim(values tally) bool {
	c.gains[values]--
	return c.gains[values] >= 0
}

// A shortfall is what a path has lost. "suffix" leads to it from a path above.
type shortfall struct {
	at     *path
	suffix string
	gone   tally
}

// findMovedMaps marks the paths that differ only in one key, and whose values have moved to one path
// together: the keys of a small map look like fields. It returns the other shortfalls at and below a path.
func (c *comparison) findMovedMaps(was, is *path) (rest []shortfall) {
	below, joined := map[string][]shortfall{}, map[string]tally{}
	for _, name := range slices.Sorted(maps.Keys(was.below)) {
		for _, s := range c.findMovedMaps(was.below[name], is.at(name)) {
			joined[s.suffix] = joined[s.suffix].plus(s.gone)
			below[s.suffix] = append(below[s.suffix], shortfall{s.at, "." + name + s.suffix, s.gone})
		}
	}
	for _, suffix := range slices.Sorted(maps.Keys(below)) {
		if len(below[suffix]) == 1 || !c.claim(joined[suffix]) {
			rest = append(rest, below[suffix]...)
			continue
		}
		for _, s := range below[suffix] {
			c.moved[s.at] = true
		}
	}
	if was.count > is.count {
		rest = append(rest, shortfall{was, "", was.minus(is.tally)})
	}
	return rest
}

// loss returns how many values are lost at a path, unless that is meant.
func (c *comparison) loss(at string, was, is *path) int64 {
	switch gone := was.minus(is.tally); {
	case gone.count <= 0, c.moved[was]:
	case was.sum == 0 && len(is.below) > 0: // empty objects have got fields
	case gone.sum == 0 && is.zeros-was.zeros >= gone.count: // empty objects are written in another way
	case c.claim(gone), c.claim(was.tally): // in the second case, other values have taken their place
	case !c.drops(at):
		return gone.count
	}
	return 0
}

func (c *comparison) drops(at string) bool {
	return slices.ContainsFunc(c.drop, func(field string) bool { return strings.Contains(at+".", "."+field+".") })
}

// losses returns what is lost at and below a path, and how many values were there.
func (c *comparison) losses(at string, was, is *path) (all []loss, values int64) {
	if lost := c.loss(at, was, is); lost > 0 {
		all = []loss{{at, lost, was.count}}
	}
	values = was.count
	for _, name := range slices.Sorted(maps.Keys(was.below)) {
		some, n := c.losses(at+"."+name, was.below[name], is.at(name))
		all, values = append(all, some...), values+n
	}
	whole := loss{path: at, of: values}
	for _, l := range all {
		whole.lost += l.lost
	}
	if at != "" && values > 0 && whole.lost == values && len(is.below) == 0 {
		all = []loss{whole}
	}
	return all, values
}
