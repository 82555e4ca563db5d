package census

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func of(text string) *Census { return Read(strings.NewReader(text)) }

// object has n keys that look like names of fields.
func object(n int, value string) string {
	var all []string
	for i := range n {
		all = append(all, fmt.Sprintf(`"k%d":%s`, i, value))
	}
	return "{" + strings.Join(all, ",") + "}"
}

func TestCompare(t *testing.T) {
	for _, c := range []struct{ name, before, after, drop, want string }{
		{"reordered and added", `{"a":1,"b":[1,2]}`, `{"c":5,"b":[2,1],"a":1}`, "", ""},
		{"renamed and not read", `{"Jobs":{"1":{"id":1,"body":"x"}},"n":1}`, `{"Tasks":null,"n":1}`, "", "field Jobs (2 of 2 values)."},
		{"renamed and read", `{"Jobs":{"1":{"id":1,"body":"x"}}}`, `{"Tasks":[{"id":1,"text":"x"}]}`, "", ""},
		{"renamed, with a default", `{"a":[{"n":2},{"n":3}]}`, `{"a":[{"m":1},{"m":1}]}`, "", "field a.*.n (2 of 2"},
		{"one gain, two losses", `{"a":7,"b":7}`, `{"c":7}`, "", "field b "},
		{"zeroed", `{"t":"2024-01-01T00:00:00Z"}`, `{"t":"0001-01-01T00:00:00Z"}`, "", "field t "},
		{"some elements", `{"a":[1,2,3]}`, `{"a":[1]}`, "", "field a (2 of 3"},
		{"a set", `{"a":{"bob":{}}}`, `{"b":{}}`, "", "field a "},
		{"a set becomes a map", `{"a":{"bob":{}}}`, `{"a":{"bob":{"n":0}}}`, "", ""},
		{"was empty", `{"a":{},"b":0,"c":[]}`, `{}`, "", ""},
		{"converted in place", `{"a":1}`, `{"a":"1000ms"}`, "", ""},
		{"meant", `{"a":[{"n":2}]}`, `{"a":[{}]}`, "n", ""},
		{"another is meant", `{"an":1,"n":2}`, `{}`, "n", "field an (1 of 1 values)."},
		{"all is meant", `{"a":1}`, `{}`, "*", ""},
		{"pairs", `{"k":1,"v":{"n":5}} {"k":2,"v":{"n":6}}`, `{"k":1,"v":{"m":0}} {"k":2,"v":{"m":0}}`, "", "field v.n "},
		{"a large map", object(1000, `{"a":1,"b":2}`), object(1000, `{"a":1}`), "", "field *.b (1000 of"},
		{"a large map shrinks", object(1000, `1`), object(10, `1`), "", "(990 of 1000"},
		{"a map grows large", object(10, `{"a":1}`), object(1000, `{"a":1}`), "", ""},
		{"a large map is wrapped", object(1000, `{"a":1}`), `{"all":` + object(1000, `{"a":1}`) + `}`, "", ""},
		{"a large map gets a header", object(1000, `1`), `{"format":2,"all":` + object(1000, `1`) + `}`, "", ""},
		{"a small map becomes pairs", `{"ann":{"n":1},"bob":{"n":2},"7":{"n":3}}`, `{"k":"ann","v":{"n":1}} {"k":"bob","v":{"n":2}} {"k":"7","v":{"n":3}}`, "", ""},
		{"a small map becomes a list", `{"a":{"ann":1,"bob":2}}`, `{"format":2,"a":[{"id":"ann","n":1},{"id":"bob","n":2}]}`, "", ""},
		{"the list lacks a field", `{"ann":{"n":1,"m":3},"bob":{"n":2,"m":4}}`, `[{"n":1},{"n":2}]`, "", "field ann.m (1 of 1 values), bob.m ("},
		{"several fields", `{"a":1,"b":{"c":2,"d":3},"e":{"c":4,"f":5}}`, `{"b":{"d":3},"e":{"f":5}}`, "", "add --drop-field 'a' --drop-field 'c'"},
		{"a loss at the root", `[1,2,3]`, `[1,2]`, "", "--drop-field '*', which turns this check off"},
		{"the list lacks an element", `{"ann":1,"bob":2,"cy":3}`, `[1,2]`, "", "cy (1 of 1"},
		{"keys are escaped", `{"ä":1,"ö":2}`, `{"\u00e4":1,"\u00f6":2}`, "", ""},
		{"an empty map becomes null", `{"a":[{"tags":{}},{"tags":{}}]}`, `{"a":[{"tags":null},{"tags":[]}]}`, "", ""},
		{"a set shrinks", `{"a":{"1":{},"2":{}}}`, `{"a":{"1":null}}`, "", "field a "},
		{"not JSON", `{"a":1}`, "\x00", "", ""},
	} {
		err := Compare(of(c.before), of(c.after), strings.Fields(c.drop))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestPathsAreBounded(t *testing.T) {
	var count func(*path) int
	count = func(p *path) (n int) {
		for _, q := range p.below {
			n += 1 + count(q)
		}
		return n
	}
	text := object(50, object(50, object(50, "1")))
	if n := count(&of(text).root); n > pathsMax+1000 {
		t.Errorf("%d paths", n)
	}
	if err := Compare(of(text), of(text), nil); err != nil {
		t.Error(err)
	}
}

func FuzzSnapshotPassesUnchanged(f *testing.F) {
	for _, s := range []string{`{"a":[1,{"b":{}}]}`, ` { "\"\\" : [ -1.5E+3 , true , "ü" , [ ] ] } `, `{"a":`, "]", strings.Repeat("[", 20000), strings.Repeat("\xff", 9000)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var b bytes.Buffer
		c, _, err := While(strings.NewReader(text), &b, Read)
		if lost := Compare(c, of(text), nil); err != nil || lost != nil || b.String() != text || c == nil && json.Valid(b.Bytes()) {
			t.Error(err, lost)
		}
	})
}

func BenchmarkRead(b *testing.B) {
	text := object(20000, `{"id":46,"body":"job 93","timeout_ms":3447,"tries":3,"state":"ready","attempt":0}`)
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		of(text)
	}
}
