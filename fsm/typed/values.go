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
	w := walk{entered: map[uintptr]bool{}, opaque: map[reflect.Type]bool{}}
	w.visit(state, field{})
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
	entered map[uintptr]bool      // the starts of the spans, so that a cycle ends
	opaque  map[reflect.Type]bool // caches whether a type encodes itself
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

func (w *walk) visit(v reflect.Value, in field) {
	t := v.Type()
	if w.isOpaque(t) {
		if isTimers(t) {
			for _, timer := range timerQueue(v).Seq2() {
				timer = reflect.NewAt(timer.Type().Elem(), timer.UnsafePointer()) // or Interface would refuse its fields
				w.visit(timer.Elem().FieldByName("Value"), in)
			}
		} else if t == timeType && v.CanInterface() {
			w.visitTime(v.Interface().(time.Time), in)
		}
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			w.visit(v.Field(i), field{t, i})
		}
	case reflect.Pointer:
		if w.enter(v, t.Elem().Size(), in) {
			w.visit(v.Elem(), in)
		}
	case reflect.Map:
		if w.enter(v, 1, in) {
			for key, value := range v.Seq2() {
				w.visit(key, in)
				w.visit(value, in)
			}
		}
	case reflect.Slice:
		if w.enter(v, uintptr(v.Len())*t.Elem().Size(), in) {
			w.visitElements(v, in)
		}
	case reflect.Array:
		w.visitElements(v, in)
	case reflect.Float32, reflect.Float64:
		if f := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			w.err = fmt.Errorf("%s is %v, which a snapshot cannot hold", in, f)
		}
	}
}

// visitTime accepts the locations that decoding gives, and the host's zone, which time.Unix gives.
func (w *walk) visitTime(t time.Time, in field) {
	if zone := t.Location(); zone != time.UTC && zone != time.Local && zone.String() != "" {
		w.err = fmt.Errorf("%s has a time in the zone %s, of which a snapshot keeps only the offset: store it in UTC", in, zone)
	}
}

func (w *walk) visitElements(v reflect.Value, in field) {
	if v.Type().Elem().Kind() == reflect.Uint8 {
		return
	}
	for i := range v.Len() {
		w.visit(v.Index(i), in)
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

func (w *walk) isOpaque(t reflect.Type) bool {
	is, known := w.opaque[t]
	if !known {
		is = envelope.Marshals(reflect.PointerTo(t))
		w.opaque[t] = is
	}
	return is
}
