package codec

import (
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

type everything struct {
	Flag    bool
	Small   int8
	Signed  int64
	Large   uint64
	Text    string
	Entries []protocol.Entry
	Nested  [][]struct{ ID protocol.ID }
}

var sample = everything{
	true, -3, math.MinInt64, math.MaxUint64, "é\x00", []protocol.Entry{{Term: 1, Value: []byte("abc")}, {Term: 2}},
	[][]struct{ ID protocol.ID }{{{1}, {2}}, nil},
}

func encoded(t testing.TB, m any) (*Codec, []byte, Summary) {
	c, err := New([]any{m})
	if err != nil {
		t.Fatal(err)
	}
	b, summary, err := c.Append(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	return c, b, summary
}

func TestRoundTrip(t *testing.T) {
	c, b, summary := encoded(t, sample)
	if got, err := c.Decode(b); err != nil || !reflect.DeepEqual(got, sample) {
		t.Errorf("decoded %+v, %v", got, err)
	}
	if want := (Summary{"everything", 1, 3}); summary != want {
		t.Errorf("summary %+v, want %+v", summary, want)
	}
	for n := range b {
		if _, err := c.Decode(b[:n]); !errors.Is(err, ErrMalformed) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
}

// Builds of different releases must understand each other.
func TestGoldenBytes(t *testing.T) {
	type Accept struct {
		Ballot uint64
		Votes  []protocol.Entry
	}
	_, b, _ := encoded(t, Accept{300, []protocol.Entry{{Term: 2, Value: []byte("v")}}})
	if want := "\x14\xbd\xabQ\xac\x02\x01\x02\x01v"; string(b) != want {
		t.Errorf("encoded as %q, want %q", b, want)
	}
}

func TestChangedTypeIsUnknown(t *testing.T) {
	var old []byte
	{
		type Vote struct{ Term, Index uint64 }
		_, old, _ = encoded(t, Vote{1, 2})
	}
	type Vote struct{ Index, Term uint64 }
	c, _, _ := encoded(t, Vote{})
	if m, err := c.Decode(old); !errors.Is(err, ErrUnknown) {
		t.Errorf("decoded %+v, %v", m, err)
	}
}

func TestInvalidTypes(t *testing.T) {
	type hidden struct{ term uint64 }
	type withMap struct{ M map[int]int }
	type tree struct{ Children []tree }
	type empties struct{ E []struct{} }
	for want, messages := range map[string][]any{
		"field term must be exported": {hidden{term: 1}},
		"field M: type map[int]int":   {withMap{}},
		"contains itself":             {tree{}},
		"are empty":                   {empties{}},
		"not a pointer":               {&everything{}},
		"named struct":                {nil},
		"cannot be told apart":        {sample, sample},
	} {
		if _, err := New(messages); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%T: %v, want %q", messages[0], err, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	c, b, _ := encoded(f, sample)
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := c.Decode(b)
		if err != nil {
			return
		}
		b, _, _ = c.Append(nil, m)
		if again, err := c.Decode(b); err != nil || !reflect.DeepEqual(again, m) {
			t.Errorf("%+v became %+v, %v", m, again, err)
		}
	})
}
