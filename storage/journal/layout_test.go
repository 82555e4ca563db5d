package journal

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The format ends each of them with the checksum of the bytes before it.
func TestDecodersRefuseWhatWasNotEncoded(t *testing.T) {
	c := smallConfig()
	for name, x := range map[string]struct {
		valid   []byte
		fixed   []int // offsets of the magic number and the version
		decodes func([]byte) bool
	}{
		"mark": {appendMark(nil, &mark{pos: 64}, 0), []int{0}, func(b []byte) bool {
			_, ok := decodeMark(b, 64, 0)
			return ok
		}},
		"prefix": {appendPrefix(nil, &prefix{pos: 64, length: vsrwire.HeaderSize}, 0), []int{0}, func(b []byte) bool {
			_, ok := decodePrefix(b, 64, 0)
			return ok
		}},
		"segment header": {appendSegmentHeader(nil, &segmentHeader{}, &c), []int{0, 4}, func(b []byte) bool {
			_, _, ok := decodeSegmentHeader(b)
			return ok
		}},
	} {
		if !x.decodes(x.valid) {
			t.Errorf("a valid %s is refused", name)
		}
		for i := range x.valid {
			b := slices.Clone(x.valid)
			b[i] ^= 1
			if x.decodes(b) || x.decodes(b[:i:i]) || x.decodes(x.valid[:i:i]) {
				t.Errorf("a %s is accepted with a fault at byte %d", name, i)
			}
			if summed := b[:len(b)-8]; slices.Contains(x.fixed, i) && x.decodes(le.AppendUint64(summed, seededSum(0, summed))) {
				t.Errorf("another format is accepted as a %s: byte %d", name, i)
			}
		}
	}
}

func TestSegmentsOfOthersAreNotOwned(t *testing.T) {
	for _, whose := range []Config{{Cluster: [16]byte{1}}, {Group: [16]byte{1}}, {Replica: 1}} {
		if new(Config).owns(&whose) {
			t.Errorf("cluster %x, group %x, replica %d", whose.Cluster, whose.Group, whose.Replica)
		}
	}
}

func TestOnlyOneSpellingNamesASegment(t *testing.T) {
	for _, name := range []string{"000000000000a000", "a000.seg", "000000000000A000.seg", "000000000000x000.seg"} {
		if n, ok := numberOf(name, segSuffix); ok {
			t.Errorf("%s is segment %x", name, n)
		}
	}
}

func TestTailKnowsTheOpsOfItsRun(t *testing.T) {
	for _, x := range []struct {
		tail tail
		want [4]vsr.Op // of the records 6 to 9
	}{
		{tail{seq: 10, op: 20, run: 2}, [4]vsr.Op{0, 0, 19, 20}},
		{tail{seq: 10, op: 2, run: 4}, [4]vsr.Op{0, 0, 1, 2}},
	} {
		for i, want := range x.want {
			if got := x.tail.opOf(uint64(6 + i)); got != want {
				t.Errorf("%+v: record %d has op %d, expected %d", x.tail, 6+i, got, want)
			}
		}
	}
}
