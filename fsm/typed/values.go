package typed

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// checkValues returns an error if the state behind a pointer would differ after a snapshot and a restore. Its type has
// passed shapeOf.
func checkValues(state reflect.Value) error {
	w := walk{entered: map[uintptr]bool{}, routes: map[reflect.Type]*route{}}
	w.visit(state, w.routeOf(state.Type()), field{})
	if w.err != nil {
		return w.err
	}
	slices.SortStableFunc(w.spans, func(a, b span) int { return cmp.Compare(a.start, b.start) })
	for i := 1; i < len(w.spans); i++ {
		if a, b := w.spans[i-1], w.spans[i]; b.start < a.end {
			return errShared(a.in, b.in)
		}
	}
	return nil
}

func errShared(a, b field) error {
	both := fmt.Sprintf("%s and %s", a, b)
	if a == b {
		both = fmt.Sprintf("two values in %s", a)
	}
	return fmt.Errorf("%s share a pointer, map or slice, but would be separate copies after a restore: store a key or a clone in one of them", both)
}

// A walk visits every value of a state.
type walk struct {
	spans   []span
	entered map[uintptr]bool // the starts of the spans, so that a cycle ends
	routes  map[reflect.Type]*route
	err     error
}

// A span is the memory to which a pointer, map or slice refers. In a tree, no two overlap.
type span struct {
	start, end uintptr
	in         field
}

// A field is the innermost struct field around a value. The zero value is the state itself.
type field struct {
	of    reflect.Type
	index int
}

func (f field) String() string {
	if f.of == nil {
		return "the state"
	}
	return cmp.Or(f.of.Name(), "struct") + "." + f.of.Field(f.index).Name
}

// A route is the way through the values of one type. It is nil if they have nothing to check.
type route struct {
	isTime, isTimers bool
	key, elem        *route // of a pointer, map, slice or array; elem also of timers
	fields           []*route
}

func (w *walk) routeOf(t reflect.Type) *route {
	if r, known := w.routes[t]; known {
		return r
	}
	r := &route{isTime: t == timeType, isTimers: isTimers(t)}
	w.routes[t] = r // a type can contain itself, but only through a kind that has a route
	switch kind := t.Kind(); {
	case r.isTimers:
		r.elem = w.routeOf(timerValueType(t))
	case r.isTime:
	case envelope.Marshals(reflect.PointerTo(t)):
		r = nil
	case kind == reflect.Struct:
		for f := range t.Fields() {
			r.fields = append(r.fields, w.routeOf(f.Type))
		}
	case kind == reflect.Map:
		r.key, r.elem = w.routeOf(t.Key()), w.routeOf(t.Elem())
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Array:
		r.elem = w.routeOf(t.Elem())
	case kind != reflect.Float32 && kind != reflect.Float64:
		r = nil
	}
	w.routes[t] = r
	return r
}

func (w *walk) visit(v reflect.Value, r *route, in field) {
	switch {
	case r == nil:
	case r.isTime:
		if v.CanInterface() {
			t, _ := reflect.TypeAssert[time.Time](v)
			w.visitTime(t, in)
		}
	case r.isTimers:
		for _, timer := range timerQueue(v).Seq2() {
			timer = reflect.NewAt(timer.Type().Elem(), timer.UnsafePointer()) // or Interface would refuse its fields
			w.visit(timer.Elem().FieldByName("Value"), r.elem, in)
		}
	default:
		w.visitByKind(v, r, in)
	}
}

func (w *walk) visitByKind(v reflect.Value, r *route, in field) {
	switch t := v.Type(); v.Kind() {
	case reflect.Struct:
		for i, each := range r.fields {
			w.visit(v.Field(i), each, field{t, i})
		}
	case reflect.Pointer:
		if w.enter(v, t.Elem().Size(), in) {
			w.visit(v.Elem(), r.elem, in)
		}
	case reflect.Map:
		if w.enter(v, 1, in) {
			w.visitEntries(v, r, in)
		}
	case reflect.Slice:
		if w.enter(v, uintptr(v.Len())*t.Elem().Size(), in) {
			w.visitElements(v, r.elem, in)
		}
	case reflect.Array:
		w.visitElements(v, r.elem, in)
	case reflect.Float32, reflect.Float64:
		if f := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			w.err = fmt.Errorf("%s is %v, which a snapshot cannot hold", in, f)
		}
	}
}

func (w *walk) visitEntries(m reflect.Value, r *route, in field) {
	if r.key == nil && r.elem == nil {
		return
	}
	value := reflect.New(m.Type().Elem()).Elem()
	for each := m.MapRange(); each.Next(); {
		if r.key != nil {
			w.visit(each.Key(), r.key, in)
		}
		value.SetIterValue(each)
		w.visit(value, r.elem, in)
	}
}

// visitTime accepts the locations that decoding gives, and the host's zone, which time.Unix gives.
func (w *walk) visitTime(t time.Time, in field) {
	if zone := t.Location(); zone != time.UTC && zone != time.Local && zone.String() != "" {
		w.err = fmt.Errorf("%s has a time in the zone %s, of which a snapshot keeps only the offset: store it in UTC", in, zone)
	}
}

func (w *walk) visitElements(v reflect.Value, elem *route, in field) {
	if elem == nil {
		return
	}
	for i := range v.Len() {
		w.visit(v.Index(i), elem, in)
	}
}

// enter records a reference, and reports whether its memory is still to be visited.
func (w *walk) enter(v reflect.Value, bytes uintptr, in field) bool {
	if v.IsNil() || bytes == 0 {
		return false
	}
	start := v.Pointer()
	w.spans = append(w.spans, span{start, start + bytes, in})
	isNew := !w.entered[start]
	w.entered[start] = true
	return isNew
}
