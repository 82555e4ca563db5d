package vsrwire

import (
	"bytes"
	"io"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// anyGroup returns a seed for every group.
func anyGroup(group [16]byte) (uint64, bool) { return seedOf(group), true }

// FuzzFrame reads arbitrary bytes, and frames with arbitrary sections. If a frame is
// accepted, encoding its items must give the same bytes.
func FuzzFrame(f *testing.F) {
	for _, items := range sampleFrames() {
		b := frame(f, items...)
		control := headSize + le.Uint32(b[8:])
		f.Add(b[headSize:control], b[control:])
		f.Add(append(b, b...), []byte(nil))
	}
	f.Fuzz(func(t *testing.T, control, bodies []byte) {
		framed := append(make([]byte, headSize), control...)
		(&Encoder{buf: framed, bodies: len(bodies)}).seal()
		for _, b := range [][]byte{control, append(framed, bodies...)} {
			r := NewReader(bytes.NewReader(b), Limits{Control: 1 << 20, Bodies: 1 << 20})
			var taken []byte
			for {
				items, err := r.Next(anyGroup)
				if err != nil {
					if err == io.EOF && !bytes.Equal(taken, b) {
						t.Fatalf("read to the end\n%x\nwhich is encoded as\n%x", b, taken)
					}
					break
				}
				taken = append(taken, frame(t, items...)...)
				if !bytes.HasPrefix(b, taken) {
					t.Fatalf("%x\nwas accepted, but its contents are encoded as\n%x", b, taken)
				}
			}
		}
	})
}

// FuzzMessage decodes a single item, without checksums.
func FuzzMessage(f *testing.F) {
	for _, items := range sampleFrames() {
		for _, it := range items {
			var e Encoder
			if err := add(&e, it); err != nil {
				f.Fatal(err)
			}
			f.Add(e.buf[headSize:])
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c := cursor{b: b}
		var before endpoints
		it, n := c.item(&before)
		if c.why != "" {
			return
		}
		if n.bytes < 0 {
			t.Fatalf("an item needs %d bytes", n.bytes)
		}
		var again []byte
		if it.Hello != nil {
			again = appendHello(nil, it.Hello)
		} else {
			verifyHeaders(it.Message, 1) // must not panic
			again = withoutData(&it.Group, it.Message, n)
		}
		if again = append(again, c.b...); !bytes.Equal(again, b) {
			t.Fatalf("%x\nwas accepted, but its contents are encoded as\n%x", b, again)
		}
	})
}

// withoutData encodes a message whose data is known only by its length and checksum.
func withoutData(group *[16]byte, m *vsr.Message, n bodiesNeed) []byte {
	for i := range m.Entries {
		n.bytes -= int64(m.Entries[i].Size)
	}
	if m.Data == nil {
		return appendMessage(nil, group, endpoints{}, m)
	}
	plain := *m
	plain.Data, plain.Log, plain.Members, plain.Snapshot = nil, nil, nil, nil
	b := appendMessage(nil, group, endpoints{}, &plain)
	mask := present(m, endpoints{})
	le.PutUint16(b[17:], mask)
	b = le.AppendUint32(b, uint32(n.bytes))
	b = le.AppendUint64(b, n.dataSum)
	return appendParts(b, mask&^(hasEntries|hasData), m)
}

// FuzzRecord and FuzzSnapshot decode arbitrary bytes, because a damaged disk can return any bytes.
func FuzzRecord(f *testing.F) {
	d := newGenerator(21)
	for range 8 {
		f.Add(AppendRecord(nil, d.record()))
	}
	f.Fuzz(func(t *testing.T, b []byte) { oneEncoding(t, "record", b) })
}

func FuzzSnapshot(f *testing.F) {
	d := newGenerator(22)
	for range 8 {
		f.Add(AppendSnapshot(nil, d.snapshot()))
	}
	f.Fuzz(func(t *testing.T, b []byte) { oneEncoding(t, "snapshot", b) })
}

func oneEncoding(t *testing.T, name string, b []byte) {
	if again := reencode(name, b); again != nil && !bytes.Equal(again, b) {
		t.Fatalf("%x\nwas accepted, but its contents are encoded as\n%x", b, again)
	}
}
