package typed

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"math/big"
	"net"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// A shape is what the type of a state says about it. This file decides whether a type survives encoding/json.
// values.go has what only a value can show.
type shape struct {
	// These are paths of fields, or "" if there is none.
	timers, nestedCalls string

	seen map[visit]bool
}

type visit struct {
	t      reflect.Type
	copied bool
}

// A place is where a type occurs in the state.
type place struct {
	path   string
	depth  int  // 1 for a field of the state itself
	copied bool // the value has no address, as in a map, so JSON ignores methods with pointer receivers
}

func (p place) inside(step string, copied bool) place {
	return place{p.path + step, p.depth + 1, copied}
}

func (p place) refuse(format string, args ...any) error {
	return fmt.Errorf("%s would not survive a snapshot: %s", p.path, fmt.Sprintf(format, args...))
}

func shapeOf(state reflect.Type) (*shape, error) {
	if state.Kind() != reflect.Struct {
		return nil, fmt.Errorf("the state must be a struct, and %s is not", state)
	}
	s := &shape{seen: map[visit]bool{}}
	return s, s.check(state, place{path: cmp.Or(state.Name(), "state")})
}

// lossy has the types of the standard library that come back from JSON as another value. Their JSON stays the same, so
// comparing snapshots shows nothing until a command has had another effect.
var lossy = map[reflect.Type]string{
	reflect.TypeFor[json.RawMessage](): "a json.RawMessage is reformatted, and nil becomes null; store it as a []byte",
	reflect.TypeFor[json.Number]():     "an empty json.Number becomes 0; use a string or a number",
	reflect.TypeFor[net.IP]():          "a net.IP of 4 bytes is restored with 16; use netip.Addr or netip.Prefix",
	reflect.TypeFor[big.Float]():       "a big.Float is restored with another precision; use big.Rat or big.Int",
}

func (s *shape) check(t reflect.Type, at place) error {
	switch {
	case lossy[t] != "":
		return at.refuse("%s", lossy[t])
	case isTimers(t):
		if at.depth != 1 || s.timers != "" {
			return fmt.Errorf("the timers in %s would never fire: keep all timers in one field of the state itself", at.path)
		}
		s.timers = at.path
		return s.check(timerValueType(t), at.inside("[]", false))
	case t == callsType && at.depth != 1:
		s.nestedCalls = at.path
		return nil
	case s.seen[visit{t, at.copied}]:
		return nil
	case envelope.Marshals(reflect.PointerTo(t)):
		return checkMarshaler(t, at)
	case needsText(t) && !implements[json.Unmarshaler](reflect.PointerTo(t)):
		return at.refuse("%s has UnmarshalText, but no MarshalText; add it", t)
	}
	s.seen[visit{t, at.copied}] = true
	switch t.Kind() {
	case reflect.Struct:
		return s.checkFields(t, at, map[string]string{})
	case reflect.Pointer:
		return s.check(t.Elem(), at.inside("", false))
	case reflect.Slice:
		return s.check(t.Elem(), at.inside("[]", false))
	case reflect.Array:
		return s.check(t.Elem(), at.inside("[]", at.copied))
	case reflect.Map:
		if t.Key() == timeType {
			return at.refuse("keys of type time.Time differ by their location, which JSON does not keep; use Unix times")
		}
		if !isKey(t.Key()) {
			return at.refuse("JSON has no keys of type %s; use strings, integers, or a type with MarshalText (on a value receiver) and UnmarshalText", t.Key())
		}
		return s.check(t.Elem(), at.inside("[]", true))
	case reflect.Interface:
		return at.refuse("JSON does not record the type behind an interface; use a concrete type")
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return at.refuse("JSON has no %s", t.Kind())
	}
	return nil
}

// checkFields checks a struct. taken has the path of each name in its JSON object, which embedded structs share.
func (s *shape) checkFields(t reflect.Type, parent place, taken map[string]string) error {
	for f := range t.Fields() {
		at := parent.inside("."+f.Name, parent.copied)
		tagged, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		name, kind := cmp.Or(tagged, f.Name), f.Type.Kind()
		var err error
		switch {
		case f.Name == "_":
		case f.Tag.Get("json") == "-":
			err = at.refuse(`its tag json:"-" leaves it out; remove the tag`)
		case f.Anonymous && tagged == "" && kind == reflect.Struct:
			err = s.checkFields(f.Type, at, taken)
		case f.Anonymous && tagged == "" && kind == reflect.Pointer:
			err = at.refuse("it is an embedded pointer; give the field a name")
		case !f.IsExported():
			err = at.refuse("it is unexported; export it")
		case taken[name] != "":
			err = at.refuse("%s has the JSON name %q too; rename one", taken[name], name)
		case hasOption(f, "omitempty") && (kind == reflect.Map || kind == reflect.Slice):
			err = at.refuse("with omitempty, an empty %s is restored as nil; use omitzero", kind)
		default:
			taken[name] = at.path
			err = s.check(f.Type, at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkMarshaler checks that JSON would call the methods of a type that encodes itself. It trusts what they do.
func checkMarshaler(t reflect.Type, at place) error {
	if p := reflect.PointerTo(t); !implements[json.Unmarshaler](p) && !implements[encoding.TextUnmarshaler](p) {
		return at.refuse("%s encodes itself, but has neither UnmarshalJSON nor UnmarshalText", t)
	}
	if at.copied && !envelope.Marshals(t) {
		return at.refuse("in a map, JSON ignores the methods of *%s; use a pointer", t)
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	for f := range t.Fields() {
		promotes := f.Anonymous && (envelope.Marshals(f.Type) || envelope.Marshals(reflect.PointerTo(f.Type)))
		if promotes && (t.NumField() > 1 || isTimers(f.Type) || f.Type == callsType) {
			return at.refuse("its embedded %s encodes the whole struct; give that field a name", f.Name)
		}
	}
	return nil
}

func isKey(t reflect.Type) bool {
	if implements[encoding.TextMarshaler](t) {
		return implements[encoding.TextUnmarshaler](reflect.PointerTo(t))
	}
	zero := reflect.Zero(t)
	return t.Kind() == reflect.String || (zero.CanInt() || zero.CanUint()) && !needsText(t)
}

// needsText reports whether JSON reads a type from a text that only MarshalText would write.
func needsText(t reflect.Type) bool {
	return t.Kind() != reflect.String && implements[encoding.TextUnmarshaler](reflect.PointerTo(t))
}

// hasTime reports whether a value of the type can contain a time.Time.
func hasTime(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return hasTime(t.Elem(), seen)
	case reflect.Map:
		return hasTime(t.Key(), seen) || hasTime(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			if hasTime(f.Type, seen) {
				return true
			}
		}
	}
	return t == timeType
}

func implements[I any](t reflect.Type) bool { return t.Implements(reflect.TypeFor[I]()) }

func hasOption(f reflect.StructField, option string) bool {
	return slices.Contains(strings.Split(f.Tag.Get("json"), ",")[1:], option)
}

var (
	callsType = reflect.TypeFor[fsm.Calls]()
	timeType  = reflect.TypeFor[time.Time]()
)

func isTimers(t reflect.Type) bool {
	return t.PkgPath() == callsType.PkgPath() && strings.HasPrefix(t.Name(), "Timers[")
}

// timerQueue returns the private slice of an fsm.Timers[T]. Its elements point to structs with the field Value, a T.
// Reflection has no other way to a type argument.
func timerQueue(timers reflect.Value) reflect.Value { return timers.FieldByName("queue") }

func timerValueType(timers reflect.Type) reflect.Type {
	value, _ := timerQueue(reflect.Zero(timers)).Type().Elem().Elem().FieldByName("Value")
	return value.Type
}

// fieldsOf returns the addresses of a struct's exported fields of type F.
func fieldsOf[F, S any](state *S) (fields []*F) {
	for f, v := range reflect.ValueOf(state).Elem().Fields() {
		if f.IsExported() && f.Type == reflect.TypeFor[F]() {
			fields = append(fields, v.Addr().Interface().(*F))
		}
	}
	return fields
}

// makeMaps makes the maps of a zero struct, and of the structs in it. It skips fields with omitzero: a snapshot that
// lacks one of those means nil.
func makeMaps(state reflect.Value) {
	for f, v := range state.Fields() {
		switch {
		case hasOption(f, "omitzero") || envelope.Marshals(reflect.PointerTo(f.Type)) && v.Kind() == reflect.Struct:
		case v.Kind() == reflect.Struct:
			makeMaps(v)
		case v.Kind() == reflect.Map && v.CanSet():
			v.Set(reflect.MakeMap(f.Type))
		}
	}
}
