package exactjson

import (
	"reflect"
	"sync"
	"time"
)

// CanonicalizeTimes gives each time.Time in a value that was just decoded the location for its offset. It skips named
// zones, which only a type's own decoder can have chosen, and also unexported fields.
func CanonicalizeTimes(pointer any) { new(timeWalk).visit(reflect.ValueOf(pointer).Elem(), 0) }

// zones has a location for each offset in use. RFC 3339 has about 3,000.
var zones sync.Map

func canonical(t time.Time) time.Time {
	if t.Location() != time.Local && t.Location().String() != "" {
		return t
	}
	_, offset := t.Zone()
	if offset == 0 {
		return t.UTC()
	}
	zone, ok := zones.Load(offset)
	if !ok {
		zone, _ = zones.LoadOrStore(offset, time.FixedZone("", offset))
	}
	return t.In(zone.(*time.Location))
}

// A timeWalk visits the times of a value.
type timeWalk struct {
	// entered ends the cycles that a type's own decoder can build. It is nil until the walk has reached suspiciousDepth.
	entered map[reference]bool
}

type reference struct {
	t       reflect.Type
	address uintptr
}

const suspiciousDepth = 100

// visit takes an addressable value, and reports whether it has changed anything.
func (w *timeWalk) visit(v reflect.Value, depth int) (changed bool) {
	if !v.IsValid() || !infoOf(v.Type()).hasTimes || !w.enter(v, depth) {
		return false
	}
	if v.Kind() == reflect.Struct && !isTime(v.Type()) { // even an unexported one, if embedded, has fields that can be set
		for i := range v.NumField() {
			changed = w.visit(v.Field(i), depth+1) || changed
		}
		return changed
	}
	if !v.CanSet() {
		return false
	}
	switch v.Kind() {
	case reflect.Struct:
		t := v.Addr().Convert(reflect.TypeFor[*time.Time]()).Interface().(*time.Time)
		if c := canonical(*t); c.Location() != t.Location() {
			*t, changed = c, true
		}
	case reflect.Pointer:
		return w.visit(v.Elem(), depth+1)
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			changed = w.visit(v.Index(i), depth+1) || changed
		}
	case reflect.Map:
		changed = w.visitKeys(v, depth)
		value := reflect.New(v.Type().Elem()).Elem()
		for each := v.MapRange(); each.Next(); {
			value.SetIterValue(each)
			if w.visit(value, depth+1) {
				v.SetMapIndex(each.Key(), value)
				changed = true
			}
		}
	case reflect.Interface:
		if v.IsNil() {
			return false
		}
		if value := addressable(v.Elem()); w.visit(value, depth+1) {
			v.Set(value)
			changed = true
		}
	}
	return changed
}

// visitKeys leaves keys as they are if they would become equal: the surviving value would depend on the map's order.
func (w *timeWalk) visitKeys(m reflect.Value, depth int) (changed bool) {
	if !infoOf(m.Type().Key()).hasTimes {
		return false
	}
	spellings := map[any][]reflect.Value{}
	for _, old := range m.MapKeys() {
		key := reflect.New(old.Type()).Elem()
		key.Set(old)
		if w.visit(key, depth+1) {
			spellings[key.Interface()] = append(spellings[key.Interface()], old)
		}
	}
	for each, old := range spellings {
		if key := reflect.ValueOf(each); len(old) == 1 && !m.MapIndex(key).IsValid() {
			m.SetMapIndex(key, m.MapIndex(old[0]))
			m.SetMapIndex(old[0], reflect.Value{})
			changed = true
		}
	}
	return changed
}

// enter reports whether a value is still to be visited.
func (w *timeWalk) enter(v reflect.Value, depth int) bool {
	if w.entered == nil && depth >= suspiciousDepth {
		w.entered = map[reference]bool{}
	}
	if k := v.Kind(); w.entered == nil || !v.CanSet() || k != reflect.Pointer && k != reflect.Map && k != reflect.Slice {
		return true
	}
	r := reference{v.Type(), v.Pointer()}
	isNew := !w.entered[r]
	w.entered[r] = true
	return isNew
}

// isTime is also true for a type that is defined as time.Time.
func isTime(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t.ConvertibleTo(reflect.TypeFor[time.Time]())
}

func mayBeTime(t reflect.Type) bool {
	return isTime(t) || t.Kind() == reflect.Interface || isMapByTime(t)
}
func isMapByTime(t reflect.Type) bool { return t.Kind() == reflect.Map && contains(t.Key(), isTime) }

// contains reports whether a type matches, or one of its elements or exported fields does, at any depth.
func contains(t reflect.Type, matches func(reflect.Type) bool) bool {
	seen := map[reflect.Type]bool{}
	var search func(reflect.Type) bool
	search = func(t reflect.Type) bool {
		if seen[t] {
			return false
		}
		seen[t] = true
		switch t.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
			return matches(t) || search(t.Elem())
		case reflect.Struct:
			for f := range t.Fields() {
				if (f.IsExported() || f.Anonymous) && search(f.Type) {
					return true
				}
			}
		}
		return matches(t)
	}
	return search(t)
}
