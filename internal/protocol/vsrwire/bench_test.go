package vsrwire

import (
	"bytes"
	"net"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func benchEncode(b *testing.B, items []Item) {
	var e Encoder
	var bufs net.Buffers
	b.SetBytes(int64(len(frame(b, items...))))
	b.ReportAllocs()
	for b.Loop() {
		e.Reset()
		for i := range items {
			if err := add(&e, items[i]); err != nil {
				b.Fatal(err)
			}
		}
		bufs = e.Frame(bufs[:0])
	}
}

func benchDecode(b *testing.B, items []Item) {
	bytesOf := frame(b, items...)
	rd := bytes.NewReader(bytesOf)
	r := NewReader(rd, testLimits)
	b.SetBytes(int64(len(bytesOf)))
	b.ReportAllocs()
	for b.Loop() {
		rd.Reset(bytesOf)
		if _, err := r.Next(seeds); err != nil {
			b.Fatal(err)
		}
	}
}

func heartbeats() []Item {
	var items []Item
	for i := range 100 {
		m := &vsr.Message{Kind: vsr.Commit, From: 1 << 63, To: 1 << 62, View: 5, Op: 1 << 20, Commit: 1 << 20, Seq: 1000}
		items = append(items, Item{Group: [16]byte{byte(i), 1}, Message: m})
	}
	return items
}

func BenchmarkPrepare64K(b *testing.B) {
	items := []Item{{Group: groupA, Message: prepare64()}}
	b.Run("encode", func(b *testing.B) { benchEncode(b, items) })
	b.Run("decode", func(b *testing.B) { benchDecode(b, items) })
}

func BenchmarkPrepare256(b *testing.B) {
	m := prepare64()
	m.Entries[0] = signed(groupA, m.Entries[0].Header, m.Entries[0].Body[:256])
	items := []Item{{Group: groupA, Message: m}}
	b.Run("encode", func(b *testing.B) { benchEncode(b, items) })
	b.Run("decode", func(b *testing.B) { benchDecode(b, items) })
}

// BenchmarkHeartbeats measures a frame with the heartbeats of 100 idle groups.
func BenchmarkHeartbeats(b *testing.B) {
	items := heartbeats()
	b.Run("encode", func(b *testing.B) { benchEncode(b, items) })
	b.Run("decode", func(b *testing.B) { benchDecode(b, items) })
}
