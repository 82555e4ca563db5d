package envelope

import (
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// Kind tells commands from queries. Each kind has its own names.
type Kind string

// The kinds of requests.
const (
	Command Kind = "command"
	Query   Kind = "query"
)

// A Router passes requests to their handlers, which also get an X. The zero value has no handlers.
type Router[X any] struct {
	routes map[Kind]map[string]route[X]
}

type route[X any] func(x X, args []byte) ([]byte, error)

// Add adds a handler. Its error describes a mistake in the declaration.
func Add[X, A, R any](r *Router[X], kind Kind, name string, handle func(X, A) (R, error)) error {
	if name == "" || strings.ContainsFunc(name, isNotInNames) {
		return fmt.Errorf("%q cannot be the name of a %s: use letters, digits and _ - . /", name, kind)
	}
	if r.routes[kind][name] != nil {
		return fmt.Errorf("the %s %q has two handlers", kind, name)
	}
	for _, t := range []reflect.Type{reflect.TypeFor[A](), reflect.TypeFor[R]()} {
		if isHidden(t) {
			return fmt.Errorf("the %s %q would send %s as {}: export its fields", kind, name, t)
		}
	}
	if r.routes == nil {
		r.routes = map[Kind]map[string]route[X]{Command: {}, Query: {}}
	}
	r.routes[kind][name] = func(x X, data []byte) ([]byte, error) {
		args, err := DecodeArgs[A](data)
		if err != nil {
			return nil, fmt.Errorf("invalid arguments for %s: %w", name, err)
		}
		result, err := handle(x, args)
		if err != nil {
			return nil, RefusalFirst(err)
		}
		return EncodeValue(Addressable(result))
	}
	return nil
}

func isNotInNames(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-./", r)
}

// isHidden reports whether a type is a struct with fields, none of which JSON would have.
func isHidden(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.Kind() == reflect.Struct && t.NumField() > 0 && !Marshals(reflect.PointerTo(t)) &&
		!slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
}

// Marshals reports whether a type writes its own JSON.
func Marshals(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// Call passes a request to its handler, and returns the encoded result.
func (r *Router[X]) Call(x X, kind Kind, request []byte) ([]byte, error) {
	routes := r.routes[kind]
	name, args, ok := Split(request)
	if handle := routes[string(name)]; ok && handle != nil {
		return handle(x, args)
	}
	if len(routes) == 0 {
		return nil, fmt.Errorf("the machine has no %s", kind)
	}
	return nil, fmt.Errorf("expected an object with one of the fields %s", strings.Join(slices.Sorted(maps.Keys(routes)), ", "))
}
