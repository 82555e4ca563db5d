package server

import (
	"encoding"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

func TestOpenAPIHasEveryRouteAndNoOther(t *testing.T) {
	s := newServer(t, Config{Service: servertest.New(t, 1).Node(0), Pprof: true, Gatherer: prometheus.NewRegistry()})
	unusedRoutes, unusedParams, ids := maps.Clone(operations), maps.Clone(parameters), map[string]bool{}
	for _, rt := range s.routes {
		name := rt.method + " " + rt.path
		op, ok := operations[name]
		if !ok {
			t.Errorf("%s is not described: add it to operations in openapi_routes.go", name)
			continue
		}
		delete(unusedRoutes, name)
		if op.id == "" || ids[op.id] || op.summary == "" || len(op.answers) == 0 || !slices.ContainsFunc(tags, func(o object) bool { return o["name"] == op.tag }) {
			t.Errorf("%s needs an id of its own, a known tag, a summary and an answer", name)
		}
		ids[op.id] = true
		for _, p := range op.parameters(rt) {
			param := p["name"].(string)
			if p["description"] == "" {
				t.Errorf("%s: %s is not described", name, param)
			}
			if _, own := op.params[param]; p["in"] == "path" {
				delete(unusedParams, "{"+param+"}")
			} else if !own {
				delete(unusedParams, param)
			}
		}
		for param := range op.params {
			if !slices.Contains(strings.Fields(rt.params), param) {
				t.Errorf("%s has no parameter %s", name, param)
			}
		}
		for _, header := range op.gets {
			if answerHeaders[header].about == "" {
				t.Errorf("%s: %s is not described", name, header)
			}
		}
		for _, code := range op.errors {
			if pb.RowOf(code).Code != code {
				t.Errorf("%s: there is no error %s", name, code)
			}
		}
	}
	for _, name := range slices.Concat(slices.Collect(maps.Keys(unusedRoutes)), slices.Collect(maps.Keys(unusedParams))) {
		t.Errorf("%s is described, but no route has it", name)
	}
}

// The schemas must also be right for the fields that no answer of TestAnswersFitTheOpenAPI has.
func TestOpenAPIKnowsEveryType(t *testing.T) {
	types := schemas{}
	for _, op := range operations {
		op.describe(route{}, types)
	}
	if len(types.byName()) != len(types) {
		t.Error("two types have the same name")
	}
	unused := maps.Clone(fields)
	var check func(owner reflect.Type)
	check = func(owner reflect.Type) {
		names := map[string]bool{}
		for _, f := range reflect.VisibleFields(owner) {
			name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			inner := f.Type
			for encodedTypes[inner] == nil && slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, inner.Kind()) {
				inner = inner.Elem()
			}
			own := reflect.PointerTo(inner).Implements(reflect.TypeFor[json.Marshaler]()) || reflect.PointerTo(inner).Implements(reflect.TypeFor[encoding.TextMarshaler]())
			switch {
			case f.Anonymous && name == "":
				check(inner)
			case !f.IsExported() || name == "-":
			case name == "" || names[name] || strings.Contains(options, "string"):
				t.Errorf("%s.%s needs a name of its own in JSON, and no option \"string\"", owner, f.Name)
			case types.ofType(inner) == nil || own && encodedTypes[inner] == nil:
				t.Errorf("%s.%s: add %s to encodedTypes", owner, f.Name, inner)
			}
			names[name] = true
			delete(unused, owner.Name()+"."+name)
		}
	}
	for owner := range maps.Clone(types) {
		check(owner)
	}
	for name := range unused {
		t.Errorf("the field %s is described, but does not exist", name)
	}
}
