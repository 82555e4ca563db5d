package exactjson_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/diarchy/diarchy/internal/machine/exactjson"
)

func survives[T any](t *testing.T, want T) {
	t.Helper()
	var got T
	data, err := exactjson.Marshal(want)
	if err == nil {
		err = exactjson.Decode(bytes.NewReader(data), &got)
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v was saved as %s, and restored as %+v, %v", want, data, got, err)
	}
}

type appended struct{ Text string }

func (a appended) AppendText(b []byte) ([]byte, error) { return append(b, a.Text...), nil }

// Go 1.26 ignores these tags and this method, and Go 1.27 does not.
func TestTypesWhoseJSONDependsOnTheGoVersion(t *testing.T) {
	type price struct {
		Euros int `json:"€"`
	}
	type order struct {
		Details Core `json:",embed"`
	}
	survives(t, price{7})
	survives(t, []order{{Core{7}}})
	agree(t, struct{ price }{price{7}})
	agree(t, &order{Core{7}})
	agree(t, appended{"a"})
}
