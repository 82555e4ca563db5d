package journal

import (
	"errors"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/storage/internal/twin"
)

func TestBootStateDecodesUpToItsLimits(t *testing.T) {
	for _, x := range []struct {
		cuts, healed int
		want         bool
	}{{cutsMax, healedMax, true}, {cutsMax + 1, 0, false}, {0, healedMax + 1, false}} {
		s := boot{cuts: make([]cut, x.cuts), healed: make([]seqRange, x.healed)}
		if _, ok := decodeBoot(s.append(nil)); ok != x.want {
			t.Errorf("%d cuts and %d healed ranges are valid: %t", x.cuts, x.healed, ok)
		}
	}
	valid := (&boot{cuts: make([]cut, 1), healed: make([]seqRange, 1)}).append(nil)
	for n := range valid {
		if _, ok := decodeBoot(valid[:n:n]); ok {
			t.Errorf("%d of %d bytes are valid", n, len(valid))
		}
	}
}

// Both copies have a valid checksum.
func TestInvalidBootFile(t *testing.T) {
	c := smallConfig()
	if err := c.FS.MkdirAll("r"); err != nil {
		t.Fatal(err)
	}
	f, err := twin.Create(c.FS, "r/boot", bootLayout(0), []byte{1})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, _, err := c.readBoot(0); !errors.Is(err, ErrBootDamaged) {
		t.Error(err)
	}
}

// Otherwise the limits would push out cuts and healed ranges that still matter.
func TestBootStateKeepsNothingUseless(t *testing.T) {
	s := boot{healed: []seqRange{{1, 5}, {6, 8}}}
	for i, pos := range []uint64{100, 200, 300, 300} {
		s.addCut(cut{pos: pos, boot: uint64(i)})
	}
	s.trim(200, 5)
	if !slices.Equal(s.cuts, []cut{{pos: 200, boot: 1}, {pos: 300, boot: 3}}) || !slices.Equal(s.healed, []seqRange{{6, 8}}) {
		t.Errorf("%+v", s)
	}
}
