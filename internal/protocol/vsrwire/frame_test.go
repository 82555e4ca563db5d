package vsrwire

//test:norace it has no goroutines

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"testing"
	"testing/iotest"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// sampleFrames returns small frames. Together they contain every kind of content.
func sampleFrames() map[string][]Item {
	d := newGenerator(7)
	body := []byte("a body, and a longer one")
	prepare := &vsr.Message{Kind: vsr.Prepare, From: 1, To: 2, View: 3, Op: 9, Commit: 8, Entries: []vsr.Entry{
		signed(groupA, vsr.Header{Parent: 4, View: 3, Op: 9, First: 70, Time: 5, Count: 2, Kind: vsr.KindUser}, body),
	}}
	beat := func(from vsr.ID) *vsr.Message {
		return &vsr.Message{Kind: vsr.Commit, From: from, To: 2, View: vsr.MakeView(1, 3), Op: 9, Commit: 9, Seq: 300}
	}
	chunk := &vsr.Message{Kind: vsr.Chunk, From: 1, To: 2, Op: 9, Seq: 1 << 20, Data: []byte("bytes of a snapshot"), Snapshot: d.snapshot()}
	log := d.log()
	log.Headers = append(log.Headers, d.entry(9).Header, vsr.Header{Op: 7})
	log.Claims = append(log.Claims, vsr.Linked|vsr.Present, 0)
	members := d.membership()
	members.Members = append(members.Members, vsr.Member{ID: 8, Role: vsr.Learner, Name: "node-8"})
	known := d.hello()
	known.Known, known.SeenBoot = true, 3
	return map[string][]Item{
		"prepare and heartbeats": {{Group: groupA, Message: prepare}, {Group: groupA, Message: beat(1)}, {Group: groupB, Message: beat(1)}, {Group: groupB, Message: beat(3)}},
		"chunk and hellos":       {{Group: groupA, Message: chunk}, {Group: groupA, Hello: known}, {Group: groupB, Hello: &Hello{Group: groupB, From: 1, To: 2, Boot: 1}}},
		"log and members":        {{Group: groupA, Message: &vsr.Message{Kind: vsr.DoViewChange, From: 1, To: 2, View: 4, Log: log, Members: members, Nonce: vsr.Nonce{Lo: 1}}}},
		"a stranger's": {{Group: unknownGroup, Message: &vsr.Message{Kind: vsr.Prepare, Entries: prepare.Entries}}, {Group: unknownGroup, Hello: &Hello{Group: unknownGroup}},
			{Group: groupA, Message: prepare}},
	}
}

// expectedItems returns what a reader returns for these items. Items of an unknown
// group are empty.
func expectedItems(items []Item) []Item {
	out := withoutSizes(items)
	for i := range out {
		if out[i].Group == unknownGroup {
			out[i] = Item{Group: unknownGroup}
		}
	}
	return out
}

func TestRandomMessagesRoundTrip(t *testing.T) {
	for _, bodyMax := range []int{0, 64, 3 * smallBody, sourceSize + readAhead} {
		d := newGenerator(uint64(bodyMax))
		rounds := 400 / (1 + bodyMax/1000)
		for i := range rounds {
			var items []Item
			for range 1 + d.IntN(5) {
				d.group = [...][16]byte{groupA, groupB}[d.IntN(2)]
				if d.IntN(5) == 0 {
					items = append(items, Item{Group: d.group, Hello: d.hello()})
				} else {
					items = append(items, Item{Group: d.group, Message: d.message(bodyMax)})
				}
			}
			got, err := decode(newReader(128), frame(t, items...))
			if err != nil {
				t.Fatalf("bodies of %d, round %d: %v", bodyMax, i, err)
			}
			if got := withoutSizes(got); !reflect.DeepEqual(got, items) {
				t.Fatalf("bodies of %d, round %d: sent\n%+v\nreceived\n%+v", bodyMax, i, items, got)
			}
		}
	}
}

// Frames must arrive unchanged, however the connection splits them.
func TestFramesSplitAnywhere(t *testing.T) {
	d := newGenerator(3)
	var sent []Item
	var stream []byte
	for i := range 60 {
		it := Item{Group: groupA, Message: d.message([]int{10, 200, 5000, 70000}[i%4])}
		sent = append(sent, it)
		stream = append(stream, frame(t, it)...)
	}
	for name, cut := range map[string]func(io.Reader) io.Reader{
		"whole": func(r io.Reader) io.Reader { return r }, "half": iotest.HalfReader, "bytes": iotest.OneByteReader, "error with data": iotest.DataErrReader,
	} {
		for _, buf := range []int{100, 1000, sourceSize} {
			got, err := readAll(cut(bytes.NewReader(stream)), buf)
			if err != io.EOF {
				t.Errorf("%s: ended with %v, want io.EOF", name, err)
			}
			if !reflect.DeepEqual(got, sent) {
				t.Errorf("%s: some of %d messages changed", name, len(sent))
			}
		}
	}
}

func TestShortFramesAreRefused(t *testing.T) {
	r := newReader(sourceSize)
	for name, items := range sampleFrames() {
		b := frame(t, items...)
		for n := range b {
			_, err := decode(r, b[:n])
			if n == 0 && err != io.EOF {
				t.Errorf("%s: reading no bytes gave %v, want io.EOF", name, err)
			}
			if n > 0 && !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("%s: %d of %d bytes gave %v, want io.ErrUnexpectedEOF", name, n, len(b), err)
			}
		}
	}
}

// If any byte of a frame changes, the reader must report it, or return the original
// messages. It must never return other messages.
func TestChangedBytesAreNoticed_extended(t *testing.T) {
	r := newReader(sourceSize)
	for name, items := range sampleFrames() {
		b := frame(t, items...)
		want := expectedItems(items)
		if got, err := decode(r, b); err != nil || !reflect.DeepEqual(withoutSizes(got), want) {
			t.Fatalf("%s: the frame itself gives %v, %v", name, got, err)
		}
		unnoticed := 0
		for i := range b {
			for x := 1; x < 256; x++ {
				b[i] ^= byte(x)
				got, err := decode(r, b)
				b[i] ^= byte(x)
				if err != nil {
					continue
				}
				unnoticed++
				if !reflect.DeepEqual(withoutSizes(got), want) {
					t.Fatalf("%s: byte %d of %d changed by %#x gives\n%+v\nsent\n%+v", name, i, len(b), x, withoutSizes(got), want)
				}
			}
		}
		// The bodies of an unknown group cannot be verified.
		if free := len("a body, and a longer one") * 255; name == "a stranger's" && unnoticed != free || name != "a stranger's" && unnoticed != 0 {
			t.Errorf("%s: %d changes were not noticed", name, unnoticed)
		}
	}
}

// fixChecksum returns the frame with a valid checksum.
func fixChecksum(b []byte) []byte {
	b = bytes.Clone(b)
	if len(b) >= headSize {
		control := min(uint64(le.Uint32(b[8:])), uint64(len(b)-headSize))
		le.PutUint64(b[16:], frameSum(b[:headSize+control]))
	}
	return b
}

func TestInvalidEncodingsAreRefused(t *testing.T) {
	heartbeat := Item{Group: groupA, Message: &vsr.Message{Kind: vsr.Commit, From: 1, To: 2, View: 3, Op: 9}}
	entries := func(change func(*vsr.Entry)) Item {
		x := newGenerator(1).entry(20)
		change(&x)
		return Item{Group: groupA, Message: &vsr.Message{Kind: vsr.Prepare, Entries: []vsr.Entry{x}}}
	}
	d := newGenerator(4)
	foreign := d.log()
	foreign.Headers, foreign.Claims = []vsr.Header{signed(groupB, vsr.Header{Op: 4}, nil).Header}, []vsr.Claim{0}
	strange := &vsr.Snapshot{Header: signed(groupB, vsr.Header{Op: 4}, nil).Header}
	for _, x := range []struct {
		name string
		of   Item
		edit func(b []byte) []byte
	}{
		{"magic", heartbeat, func(b []byte) []byte { b[0] ^= 1; return b }},
		{"version", heartbeat, func(b []byte) []byte { b[4]++; return b }},
		{"flags", heartbeat, func(b []byte) []byte { b[6] = 1; return b }},
		{"empty", heartbeat, func(b []byte) []byte { le.PutUint32(b[8:], 0); return b[:headSize] }},
		{"checksum of another seed", entries(func(x *vsr.Entry) { *x = signed(groupB, x.Header, x.Body) }), nil},
		{"body", entries(func(x *vsr.Entry) { x.Body[0] ^= 1 }), nil},
		{"header in a log", Item{Group: groupA, Message: &vsr.Message{Kind: vsr.StartView, Log: foreign}}, nil},
		{"header of a snapshot", Item{Group: groupA, Message: &vsr.Message{Kind: vsr.SnapshotOffer, Snapshot: strange}}, nil},
		{"bodies that no message needs", heartbeat, func(b []byte) []byte { le.PutUint32(b[12:], 5); return append(b, 1, 2, 3, 4, 5) }},
		{"a body that is one byte short", entries(func(*vsr.Entry) {}), func(b []byte) []byte { le.PutUint32(b[12:], le.Uint32(b[12:])-1); return b[:len(b)-1] }},
		{"kind", heartbeat, func(b []byte) []byte { b[headSize+16] = byte(vsr.ViewOK) + 1; return b }},
		{"no kind", heartbeat, func(b []byte) []byte { b[headSize+16] = 0; return b }},
		{"unknown field", heartbeat, func(b []byte) []byte { b[headSize+18] |= 0x20; return b }},
		{"long number", heartbeat, func(b []byte) []byte {
			b[len(b)-1] |= 0x80
			le.PutUint32(b[8:], le.Uint32(b[8:])+1)
			return append(b, 0)
		}},
		{"sender and receiver that equal the previous ones", heartbeat, func(b []byte) []byte { clear(b[headSize+19 : headSize+35]); return b }},
		{"a field that is zero", heartbeat, func(b []byte) []byte { b[len(b)-1] = 0; return b }},
		{"chunk without data", Item{Group: groupA, Message: &vsr.Message{Kind: vsr.GetChunk, Op: 1}}, func(b []byte) []byte { b[headSize+16] = byte(vsr.Chunk); return b }},
		{"unknown flag of a hello", Item{Group: groupA, Hello: &Hello{Group: groupA}}, func(b []byte) []byte { b[headSize+17] = 8; return b }},
	} {
		b := frame(t, x.of)
		if x.edit != nil {
			b = fixChecksum(x.edit(b))
		}
		_, err := decode(newReader(sourceSize), b)
		if c := (*CorruptError)(nil); !errors.As(err, &c) {
			t.Errorf("%s: gave %v, want a CorruptError", x.name, err)
		}
	}
}

func TestSectionsAreCappedBeforeTheyAreRead(t *testing.T) {
	d := newGenerator(5)
	b := frame(t, Item{Group: groupA, Message: &vsr.Message{Kind: vsr.Chunk, Data: make([]byte, 1000), Snapshot: d.snapshot()}})
	control, bodies := int(le.Uint32(b[8:])), int(le.Uint32(b[12:]))
	for _, x := range []struct {
		l  Limits
		ok bool
	}{
		{Limits{control, bodies}, true}, {Limits{control - 1, bodies}, false}, {Limits{control, bodies - 1}, false},
	} {
		_, err := NewReader(bytes.NewReader(b), x.l).Next(seeds)
		if c := (*CorruptError)(nil); x.ok != (err == nil) || !x.ok && !errors.As(err, &c) {
			t.Errorf("limits %+v gave %v", x.l, err)
		}
	}
	// A short frame that announces much data must not allocate memory for it.
	le.PutUint32(b[12:], uint32(testLimits.Bodies))
	r := newReader(sourceSize)
	var err error
	took := allocated(func() { _, err = decode(r, b) })
	if err == nil {
		t.Error("a frame with a wrong length was accepted")
	}
	if took > sourceSize {
		t.Errorf("a frame with a wrong length of bodies allocated %d bytes", took)
	}
}

func TestReaderErrorIsFinal(t *testing.T) {
	b := frame(t, sampleFrames()["chunk and hellos"]...)
	bad := bytes.Clone(b)
	bad[30] ^= 1
	r := NewReader(bytes.NewReader(append(bad, b...)), testLimits)
	_, first := r.Next(seeds)
	if _, again := r.Next(seeds); first == nil || again != first {
		t.Errorf("after %v the reader gave %v", first, again)
	}
}

// The reader must not keep references to the messages that it has returned.
func TestReaderKeepsNoReferences(t *testing.T) {
	many := sampleFrames()["prepare and heartbeats"]
	b := append(frame(t, many...), frame(t, many[1])...)
	r := NewReader(bytes.NewReader(b), testLimits)
	first, err := r.Next(seeds)
	if err != nil || len(first) != len(many) {
		t.Fatalf("%d items, %v", len(first), err)
	}
	if _, err := r.Next(seeds); err != nil {
		t.Fatal(err)
	}
	if last := first[len(first)-1]; last.Message != nil {
		t.Errorf("after the next frame the old slice still has %+v", last)
	}
	if _, err := r.Next(seeds); err != io.EOF || first[0].Message != nil {
		t.Errorf("after the end (%v) the old slice still has %+v", err, first[0])
	}
	var e Encoder
	if err := e.Add(groupA, prepare64()); err != nil {
		t.Fatal(err)
	}
	refs := e.refs
	if e.Reset(); refs[0] != nil {
		t.Error("an encoder that was reset still has a body")
	}
	for e.Len() <= keepMax {
		e.AddHello(&Hello{})
	}
	if e.Reset(); cap(e.buf) > keepMax {
		t.Errorf("an encoder that was reset has %d bytes", cap(e.buf))
	}
}

// Messages can be kept: neither later frames nor appending to a body changes them.
func TestMessagesCanBeKept(t *testing.T) {
	d := newGenerator(6)
	var stream bytes.Buffer
	var sent []*vsr.Message
	for range 50 {
		m := d.message(300)
		sent = append(sent, m)
		stream.Write(frame(t, Item{Group: groupA, Message: m}))
	}
	r := NewReader(&stream, testLimits)
	var got []*vsr.Message
	for range sent {
		items, err := r.Next(seeds)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, items[0].Message)
	}
	for _, m := range got {
		for i := range m.Entries {
			_ = append(m.Entries[i].Body, "scribble"...)
		}
	}
	if !reflect.DeepEqual(got, sent) {
		t.Error("messages that were kept have changed")
	}
}

func TestFrameIsFewBuffers(t *testing.T) {
	large := func() []byte { return bytes.Repeat([]byte{1}, smallBody) }
	for _, x := range []struct {
		bodies [][]byte
		want   int
	}{
		{nil, 1},
		{[][]byte{{1}, {2}}, 1},
		{[][]byte{large()}, 2},
		{[][]byte{{1}, large(), {2}, {3}, large(), large()}, 5},
		{[][]byte{large(), {1}}, 3},
	} {
		m := &vsr.Message{Kind: vsr.NewState}
		for i, b := range x.bodies {
			m.Entries = append(m.Entries, signed(groupA, vsr.Header{Op: vsr.Op(i + 1)}, b))
		}
		var e Encoder
		if err := e.Add(groupA, m); err != nil {
			t.Fatal(err)
		}
		before := net.Buffers{[]byte("kept")}
		bufs := e.Frame(before)
		if len(bufs) != 1+x.want || string(bufs[0]) != "kept" {
			t.Errorf("%d bodies made %d buffers, want %d", len(x.bodies), len(bufs)-1, x.want)
		}
		if again := e.Frame(nil); !bytes.Equal(join(again), join(bufs[1:])) {
			t.Error("calling Frame twice gives different frames")
		}
		for i, b := range x.bodies {
			if len(b) >= smallBody && !aliases(bufs, b) {
				t.Errorf("body %d was copied", i)
			}
		}
		e.Reset()
		if !e.Empty() || e.Len() != 0 || len(e.Frame(nil)) != 0 {
			t.Error("an encoder that was reset is not empty")
		}
	}
}

func aliases(bufs net.Buffers, b []byte) bool {
	for _, x := range bufs {
		if len(x) == len(b) && &x[0] == &b[0] {
			return true
		}
	}
	return false
}

func TestInvalidMessagesAreNotAdded(t *testing.T) {
	good := Item{Group: groupA, Message: newGenerator(2).message(40)}
	entry := newGenerator(2).entry(40)
	with := func(change func(*vsr.Entry)) *vsr.Message {
		x := entry
		change(&x)
		return &vsr.Message{Kind: vsr.Prepare, Entries: []vsr.Entry{x}}
	}
	members := func(m vsr.Membership) *vsr.Message { return &vsr.Message{Kind: vsr.EpochAhead, Members: &m} }
	for name, m := range map[string]*vsr.Message{
		"no kind":      {},
		"unknown kind": {Kind: vsr.ViewOK + 1},
		"no body":      with(func(x *vsr.Entry) { x.Body, x.Size = nil, 9 }),
		"short body":   with(func(x *vsr.Entry) { x.Size++ }),
		"no checksum":  with(func(x *vsr.Entry) { x.Checksum = 0 }),
		"no data":      {Kind: vsr.Chunk},
		"claims":       {Kind: vsr.StartView, Log: &vsr.Log{Headers: make([]vsr.Header, 1)}},
		"headers":      {Kind: vsr.StartView, Log: &vsr.Log{Headers: make([]vsr.Header, headersMax+1), Claims: make([]vsr.Claim, headersMax+1)}},
		"entries":      {Kind: vsr.NewState, Entries: make([]vsr.Entry, headersMax+1)},
		"members":      members(vsr.Membership{Previous: make([]vsr.ID, membersMax+1)}),
		"name":         members(vsr.Membership{Members: []vsr.Member{{ID: 1, Role: vsr.Voter, Name: fmt.Sprintf("%256d", 1)}}}),
		"role":         {Kind: vsr.SnapshotOffer, Snapshot: &vsr.Snapshot{Members: vsr.Membership{Members: []vsr.Member{{ID: 1}}}}},
	} {
		var e Encoder
		if err := e.Add(groupB, m); err == nil || !e.Empty() {
			t.Errorf("%s: gave %v and left %d bytes", name, err, e.Len())
		}
		if err := add(&e, good); err != nil {
			t.Fatal(err)
		}
		if err := e.Add(groupB, m); err == nil {
			t.Errorf("%s: was added", name)
		}
		if got, err := decode(newReader(sourceSize), join(e.Frame(nil))); err != nil || !reflect.DeepEqual(withoutSizes(got), []Item{good}) {
			t.Errorf("%s: the frame then has %v, %v", name, got, err)
		}
	}
}

func TestKindsAreAllKnown(t *testing.T) {
	if got := (vsr.ViewOK + 1).String(); got != fmt.Sprintf("Kind(%d)", vsr.ViewOK+1) {
		t.Errorf("there is a new kind %s after EpochAhead: add it to message.go and docs/internals/vsr-formats.md", got)
	}
}

func TestHeartbeatIsSmall(t *testing.T) {
	var e Encoder
	const groups = 100
	for i := range groups {
		m := &vsr.Message{Kind: vsr.Commit, From: 1 << 63, To: 1 << 62, View: vsr.MakeView(1, 5), Op: 1 << 30, Commit: 1 << 30, Seq: 1 << 20}
		if err := e.Add([16]byte{byte(i)}, m); err != nil {
			t.Fatal(err)
		}
	}
	if per := e.Len() / groups; per > 40 {
		t.Errorf("the heartbeat of an idle group takes %d bytes", per)
	}
}

func TestItemSizes(t *testing.T) {
	const body = 100 << 10
	m := &vsr.Message{Kind: vsr.Prepare, Entries: []vsr.Entry{signed(groupA, vsr.Header{Op: 1}, make([]byte, body))}}
	items, err := decode(newReader(sourceSize), frame(t, Item{Group: groupA, Message: m}, Item{Group: groupA, Hello: &Hello{Group: groupA}}, Item{Group: unknownGroup, Message: m}))
	if err != nil {
		t.Fatal(err)
	}
	if n := items[0].Bytes; n < body || n > body+1000 {
		t.Errorf("a message with a body of %d bytes reports a size of %d", body, n)
	}
	if items[1].Bytes == 0 || items[2].Bytes != 0 {
		t.Errorf("a hello reports a size of %d, an item of an unknown group %d", items[1].Bytes, items[2].Bytes)
	}
}

func TestAllocations(t *testing.T) {
	b := frame(t, Item{Group: groupA, Message: prepare64()})
	rd := bytes.NewReader(b)
	r := NewReader(rd, testLimits)
	decoding := testing.AllocsPerRun(100, func() {
		rd.Reset(b)
		if _, err := r.Next(seeds); err != nil {
			t.Fatal(err)
		}
	})
	if decoding > 4 {
		t.Errorf("decoding a Prepare takes %v allocations", decoding)
	}
	var e Encoder
	var bufs net.Buffers
	m := prepare64()
	encoding := testing.AllocsPerRun(100, func() {
		e.Reset()
		if err := e.Add(groupA, m); err != nil {
			t.Fatal(err)
		}
		bufs = e.Frame(bufs[:0])
	})
	if encoding > 0 {
		t.Errorf("encoding a Prepare takes %v allocations", encoding)
	}
}

// prepare64 is a Prepare with a body of 64 KiB.
func prepare64() *vsr.Message {
	x := signed(groupA, vsr.Header{Parent: 4, View: 3, Op: 9, First: 70, Time: 5, Count: 256, Kind: vsr.KindUser}, bytes.Repeat([]byte("0123456789abcdef"), 4<<10))
	return &vsr.Message{Kind: vsr.Prepare, From: 1, To: 2, View: 3, Op: 9, Commit: 8, Entries: []vsr.Entry{x}}
}
