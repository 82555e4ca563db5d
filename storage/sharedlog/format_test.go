package sharedlog

import (
	"bytes"
	"encoding/hex"
	"slices"
	"testing"
)

func sampleFrame(session, pos, previousEnd uint64) []byte {
	frame := appendRecord(newFrame(nil).bytes, 7, 4160, [][]byte{[]byte("ab"), []byte("c")}, 3)
	return sealFrame(frame, session, pos, previousEnd)
}

// What a release has written, every later one must read.
func TestVectors(t *testing.T) {
	h := head{session: 5, size: 8 * block, start: 2 * block, durable: 4 * block}
	for got, want := range map[string]string{
		hex.EncodeToString(h.encode()): "0500000000000000" + "0080000000000000" + "0020000000000000" + "0040000000000000",
		hex.EncodeToString(bytes.TrimRight(sampleFrame(5, 2*block, block), "\x00")): "a7a5d41f275eb9b5" + "44534c31" + "3f000000" + "0500000000000000" +
			"0020000000000000" + "0010000000000000" + "0700000000000000" + "4010000000000000" + "03000000" + "616263",
	} {
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestParseFollowsTheRing(t *testing.T) {
	h := head{session: 5, size: 7 * block, start: 4 * block, durable: 9 * block}
	if pos := placeFrame(6*block, 2*block, h.size); pos != 7*block {
		t.Fatalf("a frame that does not fit before the end of the file is placed at %d", pos)
	}
	wrapped, cut, first := sampleFrame(5, 7*block, 6*block), sampleFrame(5, 2*block, 0), sampleFrame(5, 4*block, 4*block)
	b := parse(h, slices.Concat(wrapped, wrapped, cut, cut, first, first, sampleFrame(6, 9*block, 9*block)))
	if writes, known := b.Of(ID{5, 7}); len(writes) != 2 || !known || b.Damage() != nil {
		t.Errorf("%d writes, known: %t, damage: %v; want the two after the start, of this session", len(writes), known, b.Damage())
	}
}

func FuzzParse(f *testing.F) {
	f.Add(sampleFrame(5, 0, 0)[frameHeadSize:80], uint64(0), uint64(0))
	f.Fuzz(func(t *testing.T, records []byte, pos, previousEnd uint64) {
		frame := sealFrame(append(newFrame(nil).bytes, records...), 5, pos, previousEnd)
		n := 0
		for _, writes := range parse(head{session: 5, size: uint64(len(frame))}, frame).writes {
			for _, w := range writes {
				n += recordHeadSize + len(w.Data)
			}
		}
		if n > len(records) {
			t.Errorf("%d bytes of writes in a frame of %d", n, len(records))
		}
	})
}
