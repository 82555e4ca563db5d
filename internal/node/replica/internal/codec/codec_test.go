package codec

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"pgregory.net/rapid"
)

func FuzzEntry(f *testing.F) {
	h := Header{Origin: 1, Ref: 2, Time: 3, Session: service.Session{ID: service.SessionID{1}, Seq: 1}}
	f.Add(written(&h, []byte("x")))
	h.Session.Owner = OwnerUnknown
	f.Add(written(&h, []byte("x")))
	f.Add([]byte{0x11})
	f.Fuzz(func(t *testing.T, b []byte) {
		var h Header
		data, err := DecodeEntry(b, &h)
		if err != nil || h.Session.ID == (service.SessionID{}) {
			return
		}
		var again Header
		if same, err := DecodeEntry(written(&h, data), &again); err != nil || again != h || !bytes.Equal(same, data) {
			t.Fatalf("%x decodes to something else", b)
		}
	})
}

func TestHeaderWithAnOwnerIsNoLonger_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := service.Session{ID: service.SessionID{1}, Seq: rapid.Uint64().Draw(t, "seq"), Owner: service.OwnerOf("ann")}
		s.AckedBelow = rapid.Uint64Max(s.Seq).Draw(t, "acked")
		c := service.Command{Session: s}
		b := AppendEntry(nil, 1, 2, 3, &c, true)
		var h Header
		if _, err := DecodeEntry(b, &h); err != nil || h.Session != s || len(b) != EncodedBytes(&c, true) {
			t.Fatalf("%x decodes to %+v, %v", b, h, err)
		}
		if s.Seq < 1<<35 && s.Seq-s.AckedBelow < 1<<21 && len(b) > service.EntryOverhead {
			t.Fatalf("%d bytes", len(b))
		}
	})
}

func written(h *Header, data []byte) []byte {
	return AppendEntry(nil, h.Origin, h.Ref, h.Time, &service.Command{Session: h.Session, Data: data}, h.Session.Owner != OwnerUnknown)
}

func TestDecoderStopsAtItsFirstError(t *testing.T) {
	d := Decoder{Rest: []byte{5, 1, 2, 3}} // a length of 5, and 3 bytes
	if d.Bytes() != nil || d.Byte() != 0 || d.Count(1) != 0 || !d.Bad || d.Ended() {
		t.Errorf("%+v", d)
	}
}

func TestOnlyAWholeHostRecordIsRead(t *testing.T) {
	want := HostRecord{Number: 3, At: 7, Group: engine.UUID{1}, Skipped: []uint64{2}, SkippedAt: []uint64{5, 6}}
	b := want.Encode()
	if got, ok := ReadHostRecord(b); !ok || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("%+v, %v", got, ok)
	}
	wrong := [][]byte{append(bytes.Clone(b), 0), append([]byte{hostFormat + 1}, b[1:]...)}
	for n := range b {
		wrong = append(wrong, b[:n])
	}
	for _, b := range wrong {
		if _, ok := ReadHostRecord(b); ok {
			t.Errorf("%x is read", b)
		}
	}
}

func TestACommandIsNeverAControlEntry(t *testing.T) {
	e := engine.Entry{Kind: engine.KindControl, Data: written(&Header{}, append([]byte{byte(ControlRestore), 9}, make([]byte, 47)...))}
	if hash, restores := RestoredBy(&e); !restores || hash[0] != 9 {
		t.Errorf("%x, %v", hash, restores)
	}
	e.Kind = engine.KindCommand
	if kind, _ := ControlOf(&e); kind != 0 {
		t.Errorf("a command has the kind %d", kind)
	}
}
