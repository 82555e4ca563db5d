package envelope

import (
	"bytes"
	"encoding/json"
	"testing"
)

// strictNames has "" for a request that must be rejected.
var strictNames = map[string]string{
	`{"buy":{}}`:              "buy",
	" {\n\"buy\" : 1 }\r\n":   "buy",
	`{"buy":{"refund":{}}}`:   "buy",
	`{"\u0072efund":{}}`:      "refund",
	`{"cart\/z\u00e4hle":{}}`: "cart/zähle",
	`{"Buy":{}}`:              "Buy",
	`{"buy":{},"refund":{}}`:  "",
	`{"buy":1,"buy":2}`:       "",
	`{"buy":{}}{"refund":{}}`: "",
	`{"buy","refund":{}}`:     "",
	`{"buy:":{}}`:             "",
	`{"buy":NaN}`:             "",
	`{"buy":{},}`:             "",
	`{"buy":}`:                "",
	`{"buy\ud800":{}}`:        "",
	`{"buy\u0000":{}}`:        "",
	`[{"buy":{}}]`:            "",
	"{\"buy\xff\":{}}":        "",
	"{\"buy\":\"\xc3\"}":      "",
	"\ufeff{\"buy\":{}}":      "",
	`{}`:                      "",
	``:                        "",
}

func TestStrictName(t *testing.T) {
	for request, want := range strictNames {
		if name, ok := StrictName([]byte(request)); name != want || ok != (want != "") {
			t.Errorf("%q has the name %q (%v), want %q", request, name, ok, want)
		}
	}
}

// FuzzStrictName compares each accepted name with what a parser of the whole request reads.
func FuzzStrictName(f *testing.F) {
	for request := range strictNames {
		f.Add([]byte(request))
	}
	f.Fuzz(func(t *testing.T, request []byte) {
		name, ok := StrictName(request)
		if !ok {
			return
		}
		d := json.NewDecoder(bytes.NewReader(request))
		opening, _ := d.Token()
		key, _ := d.Token()
		if opening != json.Delim('{') || key != name || d.Decode(new(json.RawMessage)) != nil || d.More() {
			t.Errorf("%q is not an object whose only member is %q", request, name)
		}
	})
}
