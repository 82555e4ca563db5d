package vsrwire

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Decoding returns the encoded value and the bytes after it.
func TestPartsRoundTrip(t *testing.T) {
	d := newGenerator(11)
	tail := []byte("what follows")
	for range 500 {
		r, s, l, m := d.record(), d.snapshot(), d.log(), d.membership()
		r2, rest, err := DecodeRecord(append(AppendRecord(nil, r), tail...))
		checkPart(t, "record", r2, r, rest, err)
		s2, rest, err := DecodeSnapshot(append(AppendSnapshot(nil, s), tail...))
		checkPart(t, "snapshot", s2, s, rest, err)
		l2, rest, err := DecodeLog(append(AppendLog(nil, l), tail...))
		checkPart(t, "log", l2, l, rest, err)
		m2, rest, err := DecodeMembership(append(AppendMembership(nil, m), tail...))
		checkPart(t, "membership", m2, m, rest, err)
		h2, err := DecodeHeader(append(AppendHeader(nil, &s.Header), tail...))
		checkPart(t, "header", h2, s.Header, tail, err)
	}
}

func checkPart(t *testing.T, what string, got, want any, rest []byte, err error) {
	t.Helper()
	if err != nil || !reflect.DeepEqual(got, want) || string(rest) != "what follows" {
		t.Fatalf("%s: got %+v, rest %q, %v\nwant %+v", what, got, rest, err, want)
	}
}

func TestPartsThatEndEarlyAreRefused(t *testing.T) {
	for _, v := range parts() {
		b := v.encode()
		for n := range b {
			_, err := v.decode(b[:n])
			if c := (*CorruptError)(nil); !errors.As(err, &c) {
				t.Errorf("%s: %d of %d bytes gave %v", v.name, n, len(b), err)
			}
		}
	}
}

// If one byte of a value changes, decoding must fail, or encoding the result must give
// the changed bytes.
func TestPartsHaveOneEncoding(t *testing.T) {
	for _, v := range parts() {
		b := v.encode()
		for i := range b {
			for x := 1; x < 256; x++ {
				b[i] ^= byte(x)
				if again := reencode(v.name, b); again != nil && !bytes.Equal(again, b) {
					t.Fatalf("%s: with byte %d changed to %#x, the result has another encoding", v.name, i, b[i])
				}
				b[i] ^= byte(x)
			}
		}
	}
}

// reencode decodes the value at the start of b, encodes it again, and appends the rest
// of b. It returns nil if decoding fails.
func reencode(name string, b []byte) []byte {
	switch name {
	case "header":
		if h, err := DecodeHeader(b); err == nil {
			return append(AppendHeader(nil, &h), b[HeaderSize:]...)
		}
	case "membership":
		if m, rest, err := DecodeMembership(b); err == nil {
			return append(AppendMembership(nil, m), rest...)
		}
	case "log":
		if l, rest, err := DecodeLog(b); err == nil {
			return append(AppendLog(nil, l), rest...)
		}
	case "snapshot":
		if s, rest, err := DecodeSnapshot(b); err == nil {
			return append(AppendSnapshot(nil, s), rest...)
		}
	default:
		if r, rest, err := DecodeRecord(b); err == nil {
			return append(AppendRecord(nil, r), rest...)
		}
	}
	return nil
}

func TestPartsAreCapped(t *testing.T) {
	entry := AppendHeader(nil, &vsr.Header{})
	entry[64] = byte(vsr.KindNoop) + 1
	padded := AppendHeader(nil, &vsr.Header{})
	padded[71] = 1
	claim := AppendLog(nil, &vsr.Log{Headers: make([]vsr.Header, 1), Claims: []vsr.Claim{4}})
	intact := AppendLog(nil, &vsr.Log{})
	intact[64] = 2
	virgin := AppendRecord(nil, &vsr.Record{})
	virgin[8] = 4
	role := vsr.Membership{Members: []vsr.Member{{ID: 1, Role: 3}}}
	name := vsr.Membership{Members: []vsr.Member{{ID: 1, Role: vsr.Voter, Name: string(make([]byte, nameMax+1))}}}
	for _, x := range []struct {
		why, name string
		b         []byte
	}{
		{"kind", "header", entry}, {"padding", "header", padded}, {"claim", "log", claim}, {"flags of a log", "log", intact}, {"flags of a record", "record", virgin},
		{"headers", "log", AppendLog(nil, &vsr.Log{Headers: make([]vsr.Header, headersMax+1), Claims: make([]vsr.Claim, headersMax+1)})},
		{"role", "membership", AppendMembership(nil, &role)}, {"name", "membership", AppendMembership(nil, &name)},
		{"members", "membership", AppendMembership(nil, &vsr.Membership{Members: voters(membersMax + 1)})},
		{"previous", "membership", AppendMembership(nil, &vsr.Membership{Previous: make([]vsr.ID, membersMax+1)})},
	} {
		if reencode(x.name, x.b) != nil {
			t.Errorf("%s: a %s beyond the limits was accepted", x.why, x.name)
		}
	}
	most := &vsr.Membership{Members: voters(membersMax), Previous: make([]vsr.ID, membersMax)}
	most.Members[0].Name = string(make([]byte, nameMax))
	if b := AppendMembership(nil, most); !bytes.Equal(reencode("membership", b), b) {
		t.Error("the largest membership was refused")
	}
	l := &vsr.Log{Headers: make([]vsr.Header, headersMax), Claims: make([]vsr.Claim, headersMax)}
	if b := AppendLog(nil, l); !bytes.Equal(reencode("log", b), b) {
		t.Error("the longest log was refused")
	}
}

// If a short input announces many elements but does not contain them, decoding must not
// allocate memory for them.
func TestShortInputAllocatesLittle(t *testing.T) {
	b := AppendLog(nil, &vsr.Log{})
	le.PutUint16(b[65:], headersMax)
	var err error
	took := allocated(func() { _, _, err = DecodeLog(b) })
	if err == nil || took > 64<<10 {
		t.Errorf("decoding a log without its headers allocated %d bytes, %v", took, err)
	}
}

func voters(n int) []vsr.Member {
	out := make([]vsr.Member, n)
	for i := range out {
		out[i] = vsr.Member{ID: vsr.ID(i + 1), Role: vsr.Voter}
	}
	return out
}
