package vsrwire

import (
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

var update = flag.Bool("update", false, "write testdata/vectors.txt again: only correct together with a new format version")

const vectorsPath = "testdata/vectors.txt"

// vector is a value with its encoding. The encoding must never change, unless the version of the
// wire format changes, too.
type vector struct {
	name   string
	value  any
	encode func() []byte
	decode func([]byte) (any, error)
}

func vectors(t *testing.T) []vector {
	var out []vector
	framed := func(name string, items ...Item) {
		out = append(out, vector{name, items, func() []byte { return frame(t, items...) }, func(b []byte) (any, error) {
			got, err := decode(newReader(sourceSize), b)
			return withoutSizes(got), err
		}})
	}
	var everyKind []Item
	for kind := vsr.Prepare; kind <= vsr.EpochAhead; kind++ {
		it := Item{Group: groupA, Message: full(kind)}
		framed(kind.String(), it)
		everyKind = append(everyKind, Item{Group: groupB, Message: &vsr.Message{Kind: kind, From: vsr.ID(1 + kind/4), To: 2, View: 1, Data: []byte{byte(kind)}}})
	}
	for _, kind := range []vsr.Kind{vsr.GetReadOp, vsr.ReadOp, vsr.CheckView, vsr.ViewOK} { // of feature levels 4 and 10
		framed(kind.String(), Item{Group: groupA, Message: full(kind)})
	}
	hello := &Hello{Group: groupA, From: 0xf1, To: 0xf2, Incarnation: vsr.Nonce{Hi: 3, Lo: 4}, Boot: 5, PipelineMax: 8, BatchBytesMax: 1 << 20, Recoveries: 6}
	framed("Hello", Item{Group: groupA, Hello: hello})
	known := *hello
	known.Memory, known.Reply, known.Known = true, true, true
	known.SeenIncarnation, known.SeenBoot, known.Seen = vsr.Nonce{Hi: 7, Lo: 8}, 9, vsr.Witness{View: vsr.MakeView(1, 10), AckView: 11, Acked: 12}
	framed("Hello/known", Item{Group: groupA, Hello: &known})
	framed("several", append(everyKind, heartbeats()[:3]...)...)
	return append(out, parts()...)
}

// parts returns the values that are not only sent, but also stored in the journal.
func parts() []vector {
	h, l, m, s := fullHeader(9), fullLog(), fullMembership(), fullSnapshot()
	r := &vsr.Record{View: vsr.MakeView(2, 3), Log: l, Members: *m}
	virgin := &vsr.Record{View: 1, Members: vsr.Membership{Lineage: 1}, Virgin: true}
	return []vector{
		{"header", h, func() []byte { return AppendHeader(nil, &h) }, func(b []byte) (any, error) { return DecodeHeader(b) }},
		{"membership", m, func() []byte { return AppendMembership(nil, m) }, whole(DecodeMembership)},
		{"log", l, func() []byte { return AppendLog(nil, l) }, whole(DecodeLog)},
		{"snapshot", s, func() []byte { return AppendSnapshot(nil, s) }, whole(DecodeSnapshot)},
		{"record", r, func() []byte { return AppendRecord(nil, r) }, whole(DecodeRecord)},
		{"record/virgin", virgin, func() []byte { return AppendRecord(nil, virgin) }, whole(DecodeRecord)},
	}
}

// whole wraps a decoder, so that it fails if there are bytes after the value.
func whole[T any](decode func([]byte) (T, []byte, error)) func([]byte) (any, error) {
	return func(b []byte) (any, error) {
		x, rest, err := decode(b)
		if err == nil && len(rest) > 0 {
			err = fmt.Errorf("%d bytes were left over", len(rest))
		}
		return x, err
	}
}

func fullHeader(op vsr.Op) vsr.Header {
	h := vsr.Header{Parent: 0x1122334455667788, View: vsr.MakeView(1, 2), Op: op, First: 1000, Time: -5, Count: 3, Kind: vsr.KindControl}
	return signed(groupA, h, []byte(fmt.Sprintf("body of %d", op))).Header
}

func fullLog() *vsr.Log {
	return &vsr.Log{
		LogView: vsr.MakeView(1, 2), Head: 10, Begin: 9, First: 3, Contiguous: 8, Applied: 7, Commit: 6, Snapshot: 5, Intact: true,
		Headers: []vsr.Header{fullHeader(8), {Op: 9}, fullHeader(10)}, Claims: []vsr.Claim{vsr.Linked | vsr.Present, 0, vsr.Linked},
	}
}

func fullMembership() *vsr.Membership {
	return &vsr.Membership{
		Epoch: 2, First: 7, Op: 40, Sum: 0xabcdef, Lineage: 0xfedcba, Previous: []vsr.ID{0x11, 0x22},
		Members: []vsr.Member{{ID: 0x11, Role: vsr.Voter, Name: "node-1"}, {ID: 0x22, Role: vsr.Voter}, {ID: 0x33, Role: vsr.Learner, Name: "node-3"}},
	}
}

func fullSnapshot() *vsr.Snapshot {
	return &vsr.Snapshot{Header: fullHeader(30), Next: 1003, Size: 1 << 33, Sum: 0x5eed, Members: *fullMembership()}
}

// full returns a message with every field set.
func full(kind vsr.Kind) *vsr.Message {
	noop := signed(groupA, vsr.Header{Parent: fullHeader(31).Checksum, View: 3, Op: 32, First: 1006, Time: 6, Kind: vsr.KindNoop}, nil)
	return &vsr.Message{
		Kind: kind, From: 0xf1f1f1f1f1f1f1f1, To: 0xf2, View: vsr.MakeView(1, 3), Target: vsr.MakeView(1, 4), Op: 32, Commit: 300, Checksum: 0xc0ffee,
		Seq: 1 << 40, Nonce: vsr.Nonce{Hi: 1, Lo: 2}, Entries: []vsr.Entry{{Header: fullHeader(31), Body: []byte("body of 31")}, noop},
		Data: []byte("data"), Log: fullLog(), Members: fullMembership(), Snapshot: fullSnapshot(),
	}
}

// The encodings must match the golden file, so that releases with the same version
// understand each other.
func TestVectors(t *testing.T) {
	var b strings.Builder
	for _, v := range vectors(t) {
		fmt.Fprintf(&b, "%s\n", v.name)
		for line := range slices.Chunk(v.encode(), 48) {
			fmt.Fprintf(&b, "  %x\n", line)
		}
	}
	if *update {
		if err := os.WriteFile(vectorsPath, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	file, err := os.ReadFile(vectorsPath)
	if err != nil {
		t.Fatal(err)
	}
	kept := parseVectors(t, string(file))
	now := parseVectors(t, b.String())
	if len(kept) != len(now) {
		t.Errorf("%s has %d vectors, the test %d", vectorsPath, len(kept), len(now))
	}
	for _, v := range vectors(t) {
		if !reflect.DeepEqual(kept[v.name], now[v.name]) {
			t.Errorf("the encoding of %s differs from %s:\n%x\n%x", v.name, vectorsPath, now[v.name], kept[v.name])
			continue
		}
		if got, err := v.decode(kept[v.name]); err != nil || !reflect.DeepEqual(got, v.value) {
			t.Errorf("%s is decoded as\n%+v, %v\nwant\n%+v", v.name, got, err, v.value)
		}
	}
}

func parseVectors(t *testing.T, text string) map[string][]byte {
	out := map[string][]byte{}
	name := ""
	for line := range strings.Lines(text) {
		digits, data := strings.CutPrefix(strings.TrimRight(line, "\n"), "  ")
		if !data {
			name = digits
			continue
		}
		b, err := hex.DecodeString(digits)
		if err != nil {
			t.Fatalf("%s: %v", vectorsPath, err)
		}
		out[name] = append(out[name], b...)
	}
	return out
}
