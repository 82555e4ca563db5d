package specpb

import (
	"reflect"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// TestEveryFieldIsConverted fails if a new setting of groups is missing in a conversion: a
// restored backup would lose the setting.
func TestEveryFieldIsConverted(t *testing.T) {
	spec := service.GroupSpec{Nodes: []engine.NodeID{"n1"}, Options: map[string]string{"a": "b"}, ForRestore: true, InheritAccess: true}
	fill(t, reflect.ValueOf(&spec).Elem())
	if got := Spec(Message(spec)); !reflect.DeepEqual(got, spec) {
		t.Errorf("got  %+v\nwant %+v", got, spec)
	}
}

// fill gives a value to each string and integer field. It fails the test if a field of another type
// has no value.
func fill(t *testing.T, v reflect.Value) {
	for i := range v.NumField() {
		switch f := v.Field(i); f.Kind() {
		case reflect.Struct:
			fill(t, f)
		case reflect.String:
			f.SetString(v.Type().Field(i).Name)
		case reflect.Int, reflect.Int64:
			f.SetInt(int64(i) + 1)
		default:
			if f.IsZero() {
				t.Errorf("field %s has no value in this test", v.Type().Field(i).Name)
			}
		}
	}
}
