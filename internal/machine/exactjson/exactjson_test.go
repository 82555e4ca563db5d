package exactjson_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"pgregory.net/rapid"

	"github.com/diarchy/diarchy/internal/machine/exactjson"
)

type (
	// label has a text form, with any bytes.
	label struct{ Text string }
	// spaced is encoded by its method only if it has an address.
	spaced struct{ N int8 }
	// odd is omitted by its method.
	odd    int8
	letter byte

	Core struct{ Deep int }
	Base struct {
		Core
		Twice int
	}
	Left struct {
		Base
		Tie, Hidden int
		Tagged      int `json:"Won"`
	}
	Right struct {
		Base
		Tie, Won, Own int
	}
	Chain struct {
		*Chain
		Link int
	}
	private struct{ Promoted string }
)

func (l label) MarshalText() ([]byte, error)  { return []byte(l.Text), nil }
func (l *label) UnmarshalText(b []byte) error { l.Text = string(b); return nil }
func (s *spaced) MarshalJSON() ([]byte, error) {
	return fmt.Appendf(nil, `{ "n": %d, "<": [] }`, s.N), nil
}
func (o *odd) IsZero() bool                   { return *o%2 != 0 }
func (l letter) MarshalJSON() ([]byte, error) { return fmt.Append(nil, int(l)), nil }

type sample struct {
	Left
	*Right
	Hidden   string
	Floats   []float64
	Small    [2]float32
	Bytes    []byte
	Array    [2]byte
	Letters  []letter
	Pointer  **uint64
	ByInt    map[int16]spaced
	ByUint   map[uint8]*spaced
	ByLabel  map[label]label
	ByString map[string][]bool
	Spaced   spaced
	Skipped  int            `json:"-"`
	Renamed  int            `json:"é <b>"`
	Odd      odd            `json:",omitzero"`
	OddOne   *odd           `json:",omitzero"`
	Zero     []int          `json:",omitzero"`
	Empty    map[string]int `json:",omitempty"`
	Nothing  float64        `json:",omitempty"`
	Always   struct{}       `json:",omitempty"`
	Quoted   string         `json:",string"`
	Amount   *float64       `json:"amount,string"`
}

type failer interface{ Fatalf(string, ...any) }

// agree compares both directions with encoding/json.
func agree[T any](t failer, v T) {
	var want []byte
	for _, given := range []any{v, &v} {
		var wantErr error
		want, wantErr = json.Marshal(given)
		got, err := exactjson.Marshal(given)
		if !bytes.Equal(got, want) || (err == nil) != (wantErr == nil) {
			t.Fatalf("wrote %s, %v\nwant  %s, %v", got, err, want, wantErr)
		}
	}
	readsAlike[T](t, string(want))
}

func readsAlike[T any](t failer, text string) {
	data := []byte(`{"only this package reads": "\udcff", "V": ` + text + "}")
	streamsAlike[T](t, text)
	var got, want struct{ V T }
	err, wantErr := exactjson.Unmarshal(data, &got), json.Unmarshal(data, &want)
	if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got, want) {
		t.Fatalf("%s\nread %+v, %v\nwant %+v, %v", text, got, err, want, wantErr)
	}
}

func TestValidTextIsThatOfEncodingJSON(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { agree(t, rapid.Make[sample]().Draw(t, "sample")) })
	for r := range rune(0x2100) {
		agree(t, string(r)+"\ufffd💩")
	}
	var cycle any
	cycle = &cycle
	if _, err := exactjson.Marshal(cycle); err == nil { // in Go 1.27, json.Marshal overflows its stack
		t.Error("a cycle was written")
	}
	for _, v := range []any{
		nil, math.NaN(), math.Copysign(0, -1), 1e21, 1e-7, float32(1e-6), json.Number("1e3"), json.RawMessage(" [ 1 ] "), big.NewInt(7),
		make(chan int), map[bool]int{}, map[bool]int{true: 1}, map[*label]int{nil: 1}, map[string]any{"a": []any{1, "b", nil}}, (*label)(nil),
		time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC),
	} {
		agree(t, v)
	}
	agree(t, Chain{&Chain{nil, 1}, 2})
	agree(t, struct{ private }{private{"a"}})
	agree(t, struct{ *private }{&private{"a"}})
	agree(t, map[netip.Addr]time.Time{netip.IPv6Loopback(): time.Unix(1, 2).UTC()})
}

func FuzzDecoder(f *testing.F) {
	for _, seed := range []string{
		` { "hidden" : "\ud83d\uDCA9\ud83d\/\u00e9" , "Small" : [ 1 , 2 , 3 ] , "new" : { "a" : [ "]\"" ] } } `, "\"\xff\"",
		`{"Floats":{}}`, `{"ByInt":{"70000":{}}}`, `{"Pointer":null,"Quoted":"x"}`, `{"Own":"1"}`, `[`,
	} {
		readsAlike[sample](f, seed)
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_ = exactjson.Unmarshal([]byte(`[{"\udcff":1},`+text+`]`), new([]sample)) // it must not panic
		_ = exactjson.DecodeInChunks(strings.NewReader(text), new(sample), 1)
		if !strings.Contains(strings.ToLower(text), `\udc`) {
			readsAlike[any](t, text)
		}
	})
}

func FuzzStringsKeepTheirBytes(f *testing.F) {
	for _, seed := range []string{"Café"[:4], "\xff\x80", "\xed\xb3\x83", `\udcc3`, "\\\xc3", "💩"[:3] + "💩\ufffd\xa9"} {
		f.Add(seed)
	}
	type state struct {
		Keys   map[string]*string
		Labels map[label][1]label
		Any    any
		Quoted string `json:",string"`
	}
	f.Fuzz(func(t *testing.T, s string) {
		want := state{map[string]*string{s + "\xc3": &s, s + "\xc4": nil}, map[label][1]label{{s}: {{s}}}, map[string]any{s: []any{s}}, s}
		text, err := exactjson.Marshal(want)
		var earlier struct {
			state
			Quoted string // with the option string, Go 1.27 rejects a lone surrogate
		}
		if err != nil || !utf8.Valid(text) || json.Unmarshal(text, &earlier) != nil {
			t.Fatalf("earlier releases cannot read %s: %v", text, err)
		}
		var got state
		if err := exactjson.Unmarshal(text, &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s was read as %#v: %v", text, got, err)
		}
	})
}

func TestEscapeOfAByte(t *testing.T) {
	if got, err := exactjson.Marshal("Café"[:4]); string(got) != `"Caf\udcc3"` {
		t.Errorf("%s, %v", got, err)
	}
}

type chunks [][]byte

func (c *chunks) Write(b []byte) (int, error) {
	*c = append(*c, bytes.Clone(b))
	return len(b), nil
}

type account struct {
	Owner   string
	Cents   int
	Rate    float64
	Tags    []string
	Created time.Time
}

func accounts(n int) map[string]account {
	all := map[string]account{}
	for i := range n {
		all[fmt.Sprint("account-", i)] = account{"Harbour Café Ltd", i, 0.25, []string{"a", "b"}, time.Unix(int64(i), 0).UTC()}
	}
	return all
}

func TestLargeValueIsWrittenInChunks(t *testing.T) {
	var got chunks
	state := accounts(3000)
	want, _ := json.Marshal(state)
	if err := exactjson.NewEncoder(&got).Encode(state); err != nil || len(got) < 5 || !bytes.Equal(bytes.Join(got, nil), want) {
		t.Errorf("%d chunks, %v", len(got), err)
	}
}

type day time.Time

func (d *day) UnmarshalJSON(b []byte) error { return (*time.Time)(d).UnmarshalJSON(b) }

// ring decodes itself into a cycle, with a zone of its choice.
type ring struct {
	Prev, Next *ring
	At, Zoned  time.Time
}

func (r *ring) UnmarshalJSON(b []byte) error {
	r.Prev, r.Next, r.Zoned = r, r, time.Time{}.In(time.FixedZone("CET", 3600))
	return r.At.UnmarshalJSON(b)
}

func TestTimesHaveOneLocationForEachOffset(t *testing.T) {
	type stamp struct{ At time.Time }
	type times struct {
		stamp
		Nested map[string][1]stamp
		List   []*time.Time
		Keys   map[time.Time]int
		Day    day
		Ring   ring
	}
	defer func(host *time.Location) { time.Local = host }(time.Local)
	for suffix, offset := range map[string]int{"Z": 0, "+00:00": 0, "-00:00": 0, "+01:00": 3600, "+05:30": 19800} {
		data := []byte(strings.NewReplacer("@", `"2030-01-05T09:00:00`+suffix+`"`, "#", `"2030-01-05T09:00:00.000`+suffix+`"`).Replace(
			`{"At":@,"Nested":{"a":[{"At":@}]},"List":[@,null],"Keys":{@:1,#:2},"Day":@,"Ring":@}`))
		distinct := map[time.Time]bool{}
		for _, hostOffset := range []int{0, 3600, 19800} {
			time.Local = time.FixedZone("Local", hostOffset)
			var restored, sent times
			if exactjson.Unmarshal(data, &restored) != nil || json.Unmarshal(data, &sent) != nil || exactjson.FinishCommand(data, &sent) != nil {
				t.Fatalf("cannot read %s", data)
			}
			var streamed times
			if err := exactjson.Decode(bytes.NewReader(data), &streamed); err != nil {
				t.Fatal(err)
			}
			for _, v := range []times{restored, sent, streamed} {
				for _, each := range []time.Time{v.At, v.Nested["a"][0].At, *v.List[0], time.Time(v.Day), v.Ring.At} {
					distinct[each] = true
				}
				if _, got := v.At.Zone(); got != offset || len(v.Keys) != 1 || v.Keys[v.At] != 2 || v.Ring.Zoned.Location().String() != "CET" {
					t.Errorf("%s on a host at %d: %v", suffix, hostOffset, v)
				}
			}
		}
		if len(distinct) != 1 {
			t.Errorf("%s gives %d different values", suffix, len(distinct))
		}
	}
}

func BenchmarkState(b *testing.B) {
	state := accounts(50_000)
	text, _ := json.Marshal(state)
	escaped := bytes.Replace(text, []byte("é"), []byte(`\udcc3`), 1)
	for name, run := range map[string]func() error{
		"write/standard": func() error { _, err := json.Marshal(state); return err },
		"write/exact":    func() error { return exactjson.NewEncoder(io.Discard).Encode(state) },
		"write/capture":  func() error { return exactjson.Capture(io.Discard, state, func(exactjson.Part) {}) },
		"read/standard":  func() error { return json.Unmarshal(text, new(map[string]account)) },
		"read/exact":     func() error { return exactjson.Unmarshal(text, new(map[string]account)) },
		"read/stream":    func() error { return exactjson.Decode(bytes.NewReader(text), new(map[string]account)) },
		"read/escaped":   func() error { return exactjson.Unmarshal(escaped, new(map[string]account)) },
	} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(text)))
			for b.Loop() {
				if err := run(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
