//go:build go1.27 && goexperiment.jsonv2

package exactjson_test

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"testing"
)

// cents has only the methods of encoding/json/v2.
type cents struct{ n int }

func (c cents) MarshalJSONTo(e *jsontext.Encoder) error      { return json.MarshalEncode(e, c.n) }
func (c *cents) UnmarshalJSONFrom(d *jsontext.Decoder) error { return json.UnmarshalDecode(d, &c.n) }

func TestMethodsOfJSONv2AreCalled(t *testing.T) {
	agree(t, map[string][]cents{"ann": {{700}}})
	survives(t, map[string][]cents{"ann": {{700}}})
}
