package vsr

import "testing"

// In the last resort, the chosen log may have lost the header of op 3. Another survivor's header takes
// its place only if it is committed, or if it continues the chosen log.
func TestSubstitute(t *testing.T) {
	const op, pipeline, parent = 3, 4, Checksum(20)
	// holding returns a log that ends with an entry at op 3.
	holding := func(view View, sum, parent Checksum, commit Op) *Log {
		return &Log{LogView: view, Head: op, Contiguous: op, Commit: commit,
			Headers: []Header{{Op: op, Checksum: sum, Parent: parent}}, Claims: []Claim{Linked | Present}}
	}
	aboveGap := holding(0, 31, parent, 0)
	aboveGap.Contiguous = 1
	farAhead := &Log{Head: 9, Contiguous: op, Headers: make([]Header, pipeline+1), Claims: make([]Claim, pipeline+1)}
	for _, c := range []struct {
		name        string
		commit, low Op
		logs        []*Log
		want        Checksum
	}{
		{"it continues the log", 2, 1, []*Log{holding(0, 31, parent, 0)}, 31},
		{"it has another parent", 2, 1, []*Log{holding(0, 31, 21, 0)}, 0},
		{"its parent cannot be compared", 2, op, []*Log{holding(0, 31, parent, 0)}, 0},
		{"it lies above a gap in its own log", 2, 1, []*Log{aboveGap}, 0},
		{"the later view wins", 2, 1, []*Log{holding(1, 31, parent, 0), holding(0, 32, parent, 0)}, 31},
		{"the committed entry wins", op, 1, []*Log{holding(0, 31, parent, op), holding(1, 32, parent, 0)}, 31},
		{"the other log does not describe the op", op, 1, []*Log{farAhead}, 0},
	} {
		choice := logChoice{commit: c.commit, head: 5}
		choice.headers = []Header{{Op: 1, Checksum: 10}, {Op: 2, Checksum: parent}, {Op: 3}, {Op: 4}, {Op: 5, Checksum: 50}}[c.low-1:]
		for i, l := range c.logs {
			choice.add(ID(i+1), l)
		}
		if got := choice.substitute(op, c.low, pipeline); got.Op != op || got.Checksum != c.want {
			t.Errorf("%s: op %d with checksum %d, expected %d", c.name, got.Op, got.Checksum, c.want)
		}
	}
}

// Nobody holds an entry whose checksum is unknown, even if a log claims the body of a blank header.
func TestUnknownEntryIsNotHeld(t *testing.T) {
	var choice logChoice
	choice.add(1, &Log{Head: 1, Headers: []Header{{Op: 1}}, Claims: []Claim{Present}})
	if choice.heldByAny(1, 0) {
		t.Error("op 1 counts as held")
	}
}

// A committed entry takes the place of a lost header even if the next entry names another parent.
func TestSubstituteCommitted(t *testing.T) {
	committed := Header{Op: 1, Checksum: 11}
	choice := logChoice{commit: 1, head: 2, headers: []Header{{Op: 1}, {Op: 2, Checksum: 20, Parent: 10}}}
	choice.add(1, &Log{Head: 1, Contiguous: 1, Commit: 1, Headers: []Header{committed}, Claims: []Claim{Linked | Present}})
	if got := choice.substitute(1, 1, 4); got != committed {
		t.Errorf("op 1 is %+v", got)
	}
}
