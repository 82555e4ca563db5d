package lineage

import "slices"

// A Mark is a moment in the life of a data directory. The zero Mark is in every past.
type Mark struct {
	// Start is drawn by each process. Two copies that go on from one state make equal counts, but not equal marks.
	Start uint64 `json:"start"`
	// Count rises over the whole life of the directory.
	Count uint64 `json:"count"`
}

// startsMax is how many starts a past remembers. A whole past must fit into a handshake.
const startsMax = 32

// A Past has the marks that a data directory has made. It is a value, and its methods do not change it.
type Past struct {
	// Floor is the count up to which every mark passes. Those are too old to be remembered, or an operator has
	// chosen this directory over the one that made them.
	Floor uint64 `json:"floor,omitempty"`
	// Starts has the last mark of each start, the oldest first.
	Starts []Mark `json:"starts,omitempty"`
}

// Newest returns the last mark.
func (p Past) Newest() Mark {
	if len(p.Starts) == 0 {
		return Mark{}
	}
	return p.Starts[len(p.Starts)-1]
}

// Has reports whether the directory has gone through a mark.
func (p Past) Has(m Mark) bool { return m.Count <= p.Floor || p.made(m) }

// made reports whether the directory remembers making a mark.
func (p Past) made(m Mark) bool {
	return m.Count == 0 || slices.ContainsFunc(p.Starts, func(last Mark) bool {
		return last.Start == m.Start && m.Count <= last.Count
	})
}

// next returns the past with one more mark.
func (p Past) next(start uint64) Past {
	newest, earlier := p.Newest(), p.Starts
	switch {
	case len(earlier) > 0 && newest.Start == start:
		earlier = earlier[:len(earlier)-1]
	case len(earlier) >= startsMax:
		p.Floor, earlier = max(p.Floor, earlier[0].Count), earlier[1:]
	}
	p.Starts = append(slices.Clip(earlier), Mark{start, newest.Count + 1})
	return p
}

// leapBy is more marks than a node makes in a century.
const leapBy = 1 << 32

// leap returns a past that has every mark of every copy, and whose own mark no copy has. The count must be near
// the highest that a copy has reached, or above it. The earlier starts stay, and tell the marks that it has made from the rest.
func (p Past) leap(start, count uint64) Past {
	floor := max(p.Newest().Count, count) + leapBy
	earlier := p.Starts[max(0, len(p.Starts)-startsMax+1):]
	return Past{Floor: floor, Starts: append(slices.Clip(earlier), Mark{start, floor + 1})}
}

// leaptSince reports whether an operator has chosen the directory after a mark. It errs toward yes for a mark that is too
// old to be remembered.
func (p Past) leaptSince(m Mark) bool { return p.Floor >= leapBy && m.Count <= p.Floor }

// skipped reports whether the directory has a mark only because an operator has chosen it.
func (p Past) skipped(m Mark) bool { return p.leaptSince(m) && !p.made(m) }

// isLeapAhead reports whether a mark is further ahead than the directory could have come without a leap.
func (p Past) isLeapAhead(m Mark) bool { return m.Count > p.Newest().Count+leapBy/2 }
