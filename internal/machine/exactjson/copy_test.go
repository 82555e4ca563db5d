package exactjson_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/diarchy/diarchy/internal/machine/exactjson"
)

// long is a length at which Capture copies.
const long = exactjson.PartLenMin

// plain has every kind that Capture copies.
type plain struct {
	Left
	private
	Text     string
	Rate     float32
	Bytes    []byte
	Grid     [2][]int8
	Pointer  **uint64
	ByInt    map[int16]*Core
	ByString map[string][]bool
	Zero     struct{ P *bool } `json:",omitzero"`
	Empty    map[uint8]int     `json:",omitempty"`
	Amount   *float64          `json:"amount,string"`
	At       time.Time         `json:",omitzero"`
	Until    *time.Time        `json:",omitzero"`
}

// captured captures a value, ruins it, and only then writes its parts.
func captured[T any](v *T) (text []byte, parts int, err error) {
	var b bytes.Buffer
	var before [][]byte
	var later []exactjson.Part
	err = exactjson.Capture(&b, v, func(p exactjson.Part) {
		before, later = append(before, bytes.Clone(b.Bytes())), append(later, p)
		b.Reset()
	})
	if err != nil {
		return nil, 0, err
	}
	ruin(reflect.ValueOf(v))
	var all bytes.Buffer
	for i, write := range later {
		all.Write(before[i])
		if err := write(&all); err != nil {
			panic(err)
		}
	}
	return append(all.Bytes(), b.Bytes()...), len(later), nil
}

// ruin overwrites all memory to which a value refers.
func ruin(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		ruin(v.Elem())
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			ruin(v.Index(i))
		}
	case reflect.Map:
		for _, each := range v.Seq2() {
			ruin(each)
		}
		if v.Clear(); !v.IsNil() {
			v.SetMapIndex(reflect.Zero(v.Type().Key()), reflect.Zero(v.Type().Elem()))
		}
	case reflect.Struct:
		for f, each := range v.Fields() {
			if f.IsExported() || f.Anonymous {
				ruin(each)
			}
		}
	}
	if v.CanSet() {
		v.SetZero()
	}
}

func capturesAlike[T any](t failer, v T, wantParts int) {
	want, wantErr := exactjson.Marshal(&v)
	if standard, err := json.Marshal(&v); err == nil && wantErr == nil && !bytes.Contains(want, []byte(`\udc`)) {
		want = standard
	}
	got, parts, err := captured(&v)
	if !bytes.Equal(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) || parts != wantParts {
		t.Fatalf("a %T in %d parts: %.2000s, %v\nwant %d parts: %.2000s, %v", v, parts, got, err, wantParts, want, wantErr)
	}
}

// padded returns a long slice that ends with the values.
func padded[T any](values ...T) []T { return append(make([]T, long), values...) }

func TestCaptureKeepsTheBytesWhateverHappensLater_extended(t *testing.T) {
	times := rapid.Custom(func(t *rapid.T) time.Time {
		zone := time.FixedZone("", rapid.IntRange(-86399, 86399).Draw(t, "offset"))
		return time.Unix(rapid.Int64Range(-6e10, 25e10).Draw(t, "seconds"), rapid.Int64Range(0, 1e9).Draw(t, "nanoseconds")).In(zone)
	})
	values := rapid.MakeCustom[plain](rapid.MakeConfig{Types: map[reflect.Type]*rapid.Generator[any]{reflect.TypeFor[time.Time](): times.AsAny()}})
	rapid.Check(t, func(t *rapid.T) {
		var state struct {
			Before sample
			List   []plain
			Map    map[int]*plain
			After  any
		}
		state.List, state.Map, state.After = padded(values.Draw(t, "element")), map[int]*plain{}, padded("a")
		for i := range long {
			state.Map[(i-50)*i*i] = nil
			state.Map[i] = nil
		}
		state.Map[rapid.Int().Draw(t, "key")] = new(values.Draw(t, "value"))
		capturesAlike(t, state, 3)
	})
}

func TestCaptureSortsNamesByTheirBytes(t *testing.T) {
	names := map[string]int{"": 0}
	for _, n := range []int{1, 5, 6, 7, 8, 13, 14, 15, 111, 112, 113, 500} {
		for _, a := range []string{"", "\x00", "\x01", "a", "é", "\xff"} {
			for _, b := range []string{"", "\x00", "b", "\x7f", "\xc3"} {
				names[strings.Repeat("k", n)+a+b] = len(names)
			}
		}
	}
	capturesAlike(t, names, 1)
}

func TestCaptureCallsMethodsAtOnce(t *testing.T) {
	type (
		byMethod struct {
			Odd odd `json:",omitzero"`
		}
		embeds struct{ *Core }
		hidden struct {
			*private `json:"p"`
		}
	)
	byLabel := map[label]int{}
	for i := range long {
		byLabel[label{fmt.Sprint(i)}] = i
	}
	capturesAlike(t, byLabel, 0)
	capturesAlike(t, padded(spaced{1}), 0)
	capturesAlike(t, padded(&label{"a"}), 0)
	capturesAlike(t, padded(byMethod{1}), 0)
	capturesAlike(t, padded(embeds{&Core{1}}), 0)
	capturesAlike(t, padded(hidden{&private{"a"}}), 0)
	capturesAlike(t, padded[any]([]int{1}, padded(2)), 1)
	capturesAlike(t, padded[json.Number]("1"), 0)
}

func TestCaptureFindsWhatCannotBeWritten(t *testing.T) {
	type link struct{ Next *link }
	chain := func(n int) (first *link) {
		for range n {
			first = &link{first}
		}
		return first
	}
	cycle := new(link)
	cycle.Next = cycle
	capturesAlike(t, padded(cycle), 0)
	capturesAlike(t, padded(chain(100)), 1)
	capturesAlike(t, padded(chain(9_999)), 0)
	capturesAlike(t, padded(chain(10_000)), 0)
	capturesAlike(t, padded(math.NaN()), 0)
	capturesAlike(t, padded(map[int][1]*float32{1: {new(float32(math.Inf(1)))}}), 0)
	capturesAlike(t, padded[json.Number]("one"), 0)
	capturesAlike(t, padded[map[bool]int](map[bool]int{}), 0)
	last, east := time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), time.FixedZone("", 3600)
	capturesAlike(t, padded(last, time.Time{}.In(time.FixedZone("", -86399))), 1)
	for _, bad := range []time.Time{last.In(east), time.Time{}.AddDate(-2, 0, 0), time.Unix(0, 0).In(time.FixedZone("", 86400))} {
		capturesAlike(t, padded(bad), 0)
	}
}
