package exactjson

import (
	"io"
	"math"
	"reflect"
	"time"
)

// A Part writes one map or slice, from a copy that later changes of the original do not reach. Only its writer can fail.
type Part func(io.Writer) error

const (
	// partLenMin is the length from which a copy is worth its bookkeeping.
	partLenMin = 128
	// copyDepthMax ends the copy of a cycle.
	copyDepthMax = 1000
)

// Capture is [Encoder.Encode], except that it only copies long maps and slices of plain data, which is many times faster.
// In place of writing one, it calls postpone. What it has written by then comes before that Part.
//
// Data is plain if its JSON depends on no method, other than those of time.Time. Such a method could read anything.
func Capture(w io.Writer, v any, postpone func(Part)) error {
	return (&Encoder{w: w, postpone: postpone}).Encode(v)
}

func isWorthCopying(collection reflect.Value, info *typeInfo) bool {
	return collection.Len() >= partLenMin && info.isPlain() && collection.CanInterface()
}

// copyOf returns nil if a map or slice is very deep, or cannot be written.
func copyOf(v reflect.Value, info *typeInfo) Part {
	var keys, values reflect.Value
	if v.Kind() == reflect.Map {
		keys, values = entriesOf(v)
	} else {
		values = cloneOf(v)
	}
	if !detachElements(values, info.elem(), 1) {
		return nil
	}
	return func(w io.Writer) (err error) {
		e := NewEncoder(w)
		if keys.IsValid() {
			err = e.entries(keys, values, info.elem())
		} else {
			err = e.list(values, info.elem())
		}
		if err != nil {
			return err
		}
		return e.flush()
	}
}

// entriesOf copies a map into two slices, which take less memory and time than another map.
func entriesOf(m reflect.Value) (keys, values reflect.Value) {
	keys = reflect.MakeSlice(reflect.SliceOf(m.Type().Key()), m.Len(), m.Len())
	values = reflect.MakeSlice(reflect.SliceOf(m.Type().Elem()), m.Len(), m.Len())
	for i, each := 0, m.MapRange(); each.Next(); i++ {
		keys.Index(i).SetIterKey(each)
		values.Index(i).SetIterValue(each)
	}
	return keys, values
}

func cloneOf(slice reflect.Value) reflect.Value {
	clone := reflect.MakeSlice(slice.Type(), slice.Len(), slice.Len())
	reflect.Copy(clone, slice)
	return clone
}

// entries writes a map that entriesOf has copied.
func (e *Encoder) entries(keys, values reflect.Value, info *typeInfo) error {
	if err := e.open('{'); err != nil {
		return err
	}
	name := func(i int) string { return plainName(keys.Index(i)) }
	for _, each := range inOrder(keys.Len(), name) {
		if err := e.entry(name(each.index), values.Index(each.index), info); err != nil {
			return err
		}
	}
	e.close('}')
	return nil
}

// detach turns a shallow copy of plain data into a deep one, as far as its JSON reaches. It returns false if the value is
// very deep, or cannot be written.
func detach(v reflect.Value, info *typeInfo, depth int) bool {
	if depth >= copyDepthMax {
		return false
	}
	if info.isTime {
		t, _ := reflect.TypeAssert[time.Time](v)
		return isWritable(t)
	}
	switch v.Kind() {
	case reflect.Float32, reflect.Float64:
		return !math.IsNaN(v.Float()) && !math.IsInf(v.Float(), 0)
	case reflect.Struct:
		for i := range info.fields {
			if f := &info.fields[i]; !f.isInert && !detach(v.FieldByIndex(f.index), f.info(), depth+1) {
				return false
			}
		}
	case reflect.Array:
		return detachElements(v, info.elem(), depth+1)
	case reflect.Slice:
		if v.Len() > 0 {
			v.Set(cloneOf(v))
			return detachElements(v, info.elem(), depth+1)
		}
	case reflect.Pointer:
		if !v.IsNil() {
			clone := reflect.New(v.Type().Elem())
			clone.Elem().Set(v.Elem())
			v.Set(clone)
			return detach(clone.Elem(), info.elem(), depth+1)
		}
	case reflect.Map:
		return v.IsNil() || detachMap(v, info.elem(), depth+1)
	}
	return true
}

func detachElements(v reflect.Value, info *typeInfo, depth int) bool {
	if isInert(v.Type().Elem()) {
		return true
	}
	for i := range v.Len() {
		if !detach(v.Index(i), info, depth) {
			return false
		}
	}
	return true
}

func detachMap(m reflect.Value, info *typeInfo, depth int) bool {
	clone := reflect.MakeMapWithSize(m.Type(), m.Len())
	key, value := reflect.New(m.Type().Key()).Elem(), reflect.New(m.Type().Elem()).Elem()
	for each := m.MapRange(); each.Next(); {
		key.SetIterKey(each)
		value.SetIterValue(each)
		if !detach(value, info, depth) {
			return false
		}
		clone.SetMapIndex(key, value)
	}
	m.Set(clone)
	return true
}

// isInert is true for the types that neither refer to anything that can change, nor have values that JSON lacks.
func isInert(t reflect.Type) bool {
	return isScalar(t.Kind()) && t.Kind() != reflect.Float32 && t.Kind() != reflect.Float64
}

// isWritable reports whether RFC 3339 has a time. It formats only those near the limits.
func isWritable(t time.Time) bool {
	const year1, year9999, day = -62_135_596_800, 253_370_764_800, 24 * 60 * 60
	if _, offset := t.Zone(); t.Unix() >= year1 && t.Unix() < year9999 && offset > -day && offset < day {
		return true
	}
	_, err := t.MarshalText()
	return err == nil
}

// isPlainData reports whether detach can copy a type. The map has the types that are being examined, or have passed.
func isPlainData(t reflect.Type, seen map[reflect.Type]bool) bool {
	info := infoOf(t)
	if info.isTime || seen[t] {
		return true
	}
	seen[t] = true
	if info.marshaler != noMethod || info.addrMarshaler != noMethod || t == numberType {
		return false
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return isPlainData(t.Elem(), seen)
	case reflect.Map:
		return info.hasPlainKeys && isPlainData(t.Elem(), seen)
	case reflect.Struct:
		for i := range info.fields {
			f := &info.fields[i]
			asksMethod := f.omitZero && f.zeroBy != zeroByValue && f.typ != timeType && f.typ != reflect.PointerTo(timeType)
			if asksMethod || !isSettable(t, f.index) || !isPlainData(f.typ, seen) {
				return false
			}
		}
		return true
	}
	return isScalar(t.Kind())
}

// isSettable reports whether a field is exported, and lies in the struct's own memory.
func isSettable(t reflect.Type, index []int) bool {
	for n := 1; n < len(index); n++ {
		if t.FieldByIndex(index[:n]).Type.Kind() == reflect.Pointer {
			return false
		}
	}
	return t.FieldByIndex(index).IsExported()
}
