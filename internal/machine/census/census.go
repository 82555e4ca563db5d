// Package census finds the fields that a new version of a machine loses from a JSON snapshot. It counts
// the values at each path of the snapshot, in one pass and in bounded memory, and compares two such
// counts. It knows no schema, so it cannot tell whether a value that has changed is right.
//
// scan.go reads, census.go counts, and compare.go compares. tables.go does the same for the rows of a database.
package census

import (
	"io"
	"strings"
	"unicode"
)

const (
	// each stands for all elements of an array, and for the keys of an object that are data.
	each = "*"
	// An object is taken for a map if it has more than fieldsMax keys, or the census more than pathsMax paths.
	fieldsMax, pathsMax = 256, 1 << 16
	nameBytesMax        = 64
	// Deeper values count at depthMax. nestingMax is the limit of encoding/json.
	depthMax, nestingMax = 16, 10000
)

// A tally stands for values in any order: their number, and the sum of their hashes.
type tally struct {
	count int64
	sum   uint64
}

func (t tally) plus(u tally) tally  { return tally{t.count + u.count, t.sum + u.sum} }
func (t tally) minus(u tally) tally { return tally{t.count - u.count, t.sum - u.sum} }

// A path has the values at one place. Its tally leaves zero values out: a field that was not read has those.
type path struct {
	tally
	zeros int64
	below map[string]*path
	isMap bool // "below" has only the key "each"
}

// A Census has the counts of one snapshot.
type Census struct {
	root  path
	paths int
}

// While counts a snapshot while it is written to w, with [Read] or [ReadTables].
func While[C any](snapshot io.WriterTo, w io.Writer, read func(io.Reader) *C) (c *C, n int64, err error) {
	from, to := io.Pipe()
	counted := make(chan *C)
	go func() {
		c := read(from)
		_, _ = io.Copy(io.Discard, from) // the rest of a snapshot that is not JSON
		counted <- c
	}()
	n, err = snapshot.WriteTo(io.MultiWriter(w, to))
	_ = to.CloseWithError(err)
	return <-counted, n, err
}

// enter returns the path of a key below p.
func (c *Census) enter(p *path, name string) *path {
	if next := p.below[name]; next != nil {
		return next
	}
	if len(p.below) >= fieldsMax || c.paths >= pathsMax {
		c.makeMap(p)
	}
	if p.isMap || !isName(name) {
		name = each
	}
	if p.below == nil {
		p.below = map[string]*path{}
	}
	if p.below[name] == nil {
		p.below[name] = new(path)
		c.paths++
	}
	return p.below[name]
}

func isName(key string) bool {
	isOdd := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '_' && r != '-' }
	return key != "" && len(key) <= nameBytesMax && key[0] > '9' && !strings.ContainsFunc(key, isOdd)
}

// makeMap joins the paths below p.
func (c *Census) makeMap(p *path) {
	if !p.isMap {
		was := path{below: p.below}
		p.below, p.isMap = nil, true
		c.add(p, &was)
	}
}

// add moves the values at and below one path to another.
func (c *Census) add(to, from *path) {
	to.tally, c.paths = to.plus(from.tally), c.paths-len(from.below)
	if to.zeros += from.zeros; from.isMap {
		c.makeMap(to)
	}
	for name, p := range from.below {
		c.add(c.enter(to, name), p)
	}
}
