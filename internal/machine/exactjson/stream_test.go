package exactjson_test

import (
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/diarchy/diarchy/internal/machine/exactjson"
)

// streamsAlike compares Decode with Unmarshal. Small chunks cut its input at every place.
func streamsAlike[T any](t failer, text string) {
	var want T
	wantErr := exactjson.Unmarshal([]byte(text), &want)
	for chunk, r := range map[int]io.Reader{1: iotest.OneByteReader(strings.NewReader(text)), 40: iotest.DataErrReader(strings.NewReader(text))} {
		var got T
		if err := exactjson.DecodeInChunks(r, &got, chunk); (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("%s in chunks of %d\nread %+v, %v\nwant %+v, %v", text, chunk, got, err, want, wantErr)
		}
	}
}

func TestStreamRefusesWhatUnmarshalRefuses(t *testing.T) {
	type state struct {
		M map[string][]*struct{ S string }
		A [1]int
		T map[time.Time]time.Time
	}
	const text = ` {"M" : {"k\udcff":[{"S":"\"]\udc80"} , null],"e":[ ]},"A":[1,[2]],"new":{"a":1},"T":{"2030-01-05T09:00:00+01:00":"2030-01-05T09:00:00+00:00"}} `
	for i := range len(text) {
		streamsAlike[state](t, text[:i])
		streamsAlike[state](t, text[:i]+text[i+1:])
		for _, c := range `{}[],:"\ 1` {
			streamsAlike[state](t, text[:i]+string(c)+text[i:])
		}
	}
	type nest []nest
	streamsAlike[nest](t, strings.Repeat("[", 20_000)+strings.Repeat("]", 20_000))
}

func TestStreamReportsDamageAfterTheValue(t *testing.T) {
	damage := errors.New("bad checksum")
	if err := exactjson.Decode(io.MultiReader(strings.NewReader("[1]"), iotest.ErrReader(damage)), new([]int)); !errors.Is(err, damage) {
		t.Error(err)
	}
}

// widest records the largest buffer that it was given.
type widest struct {
	io.Reader
	bytes int
}

func (w *widest) Read(b []byte) (int, error) {
	w.bytes = max(w.bytes, len(b))
	return w.Reader.Read(b)
}

func TestLargeValueIsReadInChunks(t *testing.T) {
	type state struct{ Shards []*map[string]account }
	want, got := state{[]*map[string]account{new(accounts(20_000))}}, state{}
	text, _ := exactjson.Marshal(want)
	r := &widest{Reader: strings.NewReader(string(text))}
	if err := exactjson.Decode(r, &got); err != nil || !reflect.DeepEqual(got, want) || r.bytes > len(text)/8 {
		t.Errorf("it read up to %d of %d bytes at once: %v", r.bytes, len(text), err)
	}
}

// scalarsAlike reads a text as each type that has a shortcut.
func scalarsAlike(t failer, text string) {
	streamsAlike[int8](t, text)
	streamsAlike[int64](t, text)
	streamsAlike[*uint16](t, text)
	streamsAlike[float32](t, text)
	streamsAlike[float64](t, text)
	streamsAlike[bool](t, text)
	streamsAlike[string](t, text)
	streamsAlike[json.Number](t, text)
	streamsAlike[[]byte](t, text)
	streamsAlike[**string](t, text)
	streamsAlike[*time.Time](t, text)
	streamsAlike[map[string]label](t, `{"":`+text+"}")
	streamsAlike[map[string]int](t, "{"+strings.ToLower(text)+":1}") // only an Encoder's spelling of an escaped byte must be kept
	streamsAlike[map[int8]time.Time](t, "{"+text+":null}")
}

func FuzzScalars(f *testing.F) {
	for _, seed := range strings.Split(`0|-0|-|+1|01|-01|1_0|127|128|-128|-129|65536|9223372036854775808|1.|.5|1.5|1e39|1E+2|1e400|0x10|Inf|NaN|1 | 1|1 1||`+
		`true|false|True|null|nul|nulll|""|"|"a|"a"b"|"a" |"é"|"\u00e9"|"\uDC80"|"\udc80"|"\ud83d\udca9"|"\u12"|"\x"|"\\"|"\\\""|"\"|"7"|"YQ=="|"YQ"|"YR=="|"Y\nQ=="|[1]|{}|`+
		`"2030-01-05T09:00:00Z"|"2030-01-05T09:00:00.5+01:00"|"2030-01-05T09:00:00+00:00"|"2030-13-05T09:00:00Z"|"\t"`+"|\"\xff\"|\"\t\"|\"YQ\n==\"", "|") {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) { scalarsAlike(t, text) })
}

func TestStreamNamesTheFieldThatDoesNotFit(t *testing.T) {
	var state struct {
		Accounts map[string]account `json:"accounts"`
	}
	err := exactjson.Decode(strings.NewReader(`{"accounts":{"a":{"Cents":"7"}}}`), &state)
	if err == nil || !strings.Contains(err.Error(), "accounts.Cents of type int") {
		t.Error(err)
	}
}
