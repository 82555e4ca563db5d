package vsrwire

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The groups of the tests. The receiving side has no replica of unknownGroup.
var (
	groupA       = [16]byte{0xa0, 0xa1, 0xa2, 0xa3, 15: 0xaf}
	groupB       = [16]byte{0xb0, 0xb1, 0xb2, 0xb3, 15: 0xbf}
	unknownGroup = [16]byte{0xc0, 15: 0xcf}
)

var testLimits = Limits{Control: 8 << 20, Bodies: 64 << 20}

func seedOf(group [16]byte) uint64 { return vsr.Seed([16]byte{1}, group) }

func seeds(group [16]byte) (uint64, bool) { return seedOf(group), group != unknownGroup }

// signed returns an entry with valid checksums.
func signed(group [16]byte, h vsr.Header, body []byte) vsr.Entry {
	h.Size, h.BodyChecksum = uint32(len(body)), vsr.BodySum(body)
	h.Checksum = h.Sum(seedOf(group))
	return vsr.Entry{Header: h, Body: body}
}

// generator creates random messages.
type generator struct {
	*rand.Rand
	group [16]byte
}

func newGenerator(seed uint64) *generator { return &generator{rand.New(rand.NewPCG(seed, 1)), groupA} }

// number returns zero, a small number, or any number.
func (d *generator) number() uint64 {
	switch d.IntN(4) {
	case 0:
		return 0
	case 1:
		return d.Uint64()
	default:
		return d.Uint64N(1000)
	}
}

func (d *generator) bytes(most int) []byte {
	b := make([]byte, d.IntN(most+1))
	for i := range b {
		b[i] = byte(d.Uint32())
	}
	return b
}

func (d *generator) entry(bodyMax int) vsr.Entry {
	body := d.bytes(bodyMax)
	if len(body) == 0 {
		body = nil
	}
	return signed(d.group, vsr.Header{
		Parent: vsr.Checksum(d.number()), View: vsr.View(d.number()), Op: vsr.Op(d.number()), First: vsr.Position(d.number()),
		Time: int64(d.number()), Count: d.Uint32(), Kind: vsr.EntryKind(1 + d.IntN(int(vsr.KindNoop))),
	}, body)
}

func (d *generator) membership() *vsr.Membership {
	m := &vsr.Membership{
		Epoch: d.number(), First: d.number(), Op: vsr.Op(d.number()), Sum: vsr.Checksum(d.number()), Lineage: vsr.Checksum(d.number()),
	}
	for range d.IntN(4) {
		m.Members = append(m.Members, vsr.Member{ID: vsr.ID(d.number()), Role: vsr.Voter + vsr.Role(d.IntN(2)), Name: string(d.bytes(9))})
	}
	for range d.IntN(3) {
		m.Previous = append(m.Previous, vsr.ID(d.number()))
	}
	return m
}

func (d *generator) log() *vsr.Log {
	l := &vsr.Log{
		LogView: vsr.View(d.number()), Head: vsr.Op(d.number()), Begin: vsr.Op(d.number()), First: vsr.Op(d.number()), Contiguous: vsr.Op(d.number()),
		Applied: vsr.Op(d.number()), Commit: vsr.Op(d.number()), Snapshot: vsr.Op(d.number()), Intact: d.IntN(2) == 0,
	}
	for range d.IntN(4) {
		h := d.entry(3).Header
		if d.IntN(3) == 0 {
			h = vsr.Header{Op: h.Op}
		}
		l.Headers = append(l.Headers, h)
		l.Claims = append(l.Claims, vsr.Claim(d.IntN(4)))
	}
	return l
}

func (d *generator) snapshot() *vsr.Snapshot {
	return &vsr.Snapshot{Header: d.entry(3).Header, Next: vsr.Position(d.number()), Size: d.number(), Sum: vsr.Checksum(d.number()), Members: *d.membership()}
}

func (d *generator) record() *vsr.Record {
	r := &vsr.Record{View: vsr.View(d.number()), Members: *d.membership(), Virgin: d.IntN(2) == 0}
	if d.IntN(2) == 0 {
		r.Log = d.log()
	}
	return r
}

// message returns a message whose bodies have at most bodyMax bytes.
func (d *generator) message(bodyMax int) *vsr.Message {
	m := &vsr.Message{
		Kind: 1 + vsr.Kind(d.IntN(int(vsr.ViewOK))), From: vsr.ID(d.Uint64N(3)), To: vsr.ID(d.number()), View: vsr.View(d.number()),
		Target: vsr.View(d.number()), Op: vsr.Op(d.number()), Commit: vsr.Op(d.number()), Checksum: vsr.Checksum(d.number()), Seq: d.number(),
		Nonce: vsr.Nonce{Hi: d.number(), Lo: d.number()},
	}
	for range d.IntN(4) {
		m.Entries = append(m.Entries, d.entry(bodyMax))
	}
	if m.Kind == vsr.Chunk || d.IntN(4) == 0 {
		m.Data = d.bytes(bodyMax)
	}
	if d.IntN(3) == 0 {
		m.Log = d.log()
	}
	if d.IntN(3) == 0 {
		m.Members = d.membership()
	}
	if d.IntN(3) == 0 {
		m.Snapshot = d.snapshot()
	}
	return m
}

func (d *generator) hello() *Hello {
	h := &Hello{
		Group: d.group, From: vsr.ID(d.number()), To: vsr.ID(d.number()), Incarnation: vsr.Nonce{Hi: d.number(), Lo: d.number()}, Boot: d.number(),
		Memory: d.IntN(2) == 0, PipelineMax: d.Uint32(), BatchBytesMax: d.Uint32(), Recoveries: d.number(), Reply: d.IntN(2) == 0, Known: d.IntN(2) == 0,
	}
	if h.Known {
		h.SeenIncarnation, h.SeenBoot = vsr.Nonce{Hi: d.number(), Lo: d.number()}, d.number()
		h.Seen = vsr.Witness{View: vsr.View(d.number()), AckView: vsr.View(d.number()), Acked: vsr.Op(d.number())}
	}
	return h
}

func add(e *Encoder, it Item) error {
	if it.Hello != nil {
		e.AddHello(it.Hello)
		return nil
	}
	return e.Add(it.Group, it.Message)
}

// frame returns the bytes of a frame with these items.
func frame(t testing.TB, items ...Item) []byte {
	t.Helper()
	var e Encoder
	for i := range items {
		if err := add(&e, items[i]); err != nil {
			t.Fatal(err)
		}
	}
	b := join(e.Frame(nil))
	if len(b) != e.Len() {
		t.Fatalf("a frame of %d bytes said that it has %d", len(b), e.Len())
	}
	return b
}

func join(bufs net.Buffers) []byte { return bytes.Join(bufs, nil) }

// decode reads one frame, with the buffer of r, and fails if there are bytes after it.
func decode(r *Reader, b []byte) ([]Item, error) {
	*r = Reader{src: source{r: bytes.NewReader(b), buf: r.src.buf}, limits: testLimits, items: r.items}
	items, err := r.Next(seeds)
	if err != nil {
		return nil, err
	}
	if r.src.start < r.src.end {
		return nil, errors.New("bytes follow the frame")
	}
	return items, nil
}

func newReader(buf int) *Reader { return &Reader{src: source{buf: make([]byte, buf)}} }

// allocated returns how many bytes f allocates.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// withoutSizes returns the items without the field Bytes, which the reader adds.
func withoutSizes(items []Item) []Item {
	out := make([]Item, len(items))
	for i, it := range items {
		it.Bytes = 0
		out[i] = it
	}
	return out
}

// readAll returns the items of all frames of a connection.
func readAll(r io.Reader, buf int) ([]Item, error) {
	var out []Item
	for rd := (&Reader{src: source{r: r, buf: make([]byte, buf)}, limits: testLimits}); ; {
		items, err := rd.Next(seeds)
		if err != nil {
			return out, err
		}
		out = append(out, withoutSizes(items)...)
	}
}
