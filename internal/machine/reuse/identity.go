package reuse

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"weak"
)

// An identity names a state without keeping it in memory. Two values are the same state if they are equal field by field,
// where maps and slices count by their addresses. So it also works for values that == would panic on.
type identity struct {
	key      string
	pointers []weak.Pointer[byte] // once one is collected, another value may get its address
}

// identify returns false for a value that points to nothing, or that has a function. The state of those cannot be located.
func identify(state any) (identity, bool) {
	var id identity
	ok := id.add(reflect.ValueOf(state))
	return id, ok && len(id.pointers) > 0
}

func (id *identity) add(v reflect.Value) bool {
	if !v.IsValid() {
		id.key += "nil,"
		return true
	}
	id.key += v.Type().String() + ":"
	switch v.Kind() {
	case reflect.Func:
		return v.IsNil()
	case reflect.Interface:
		return id.add(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			if !id.add(v.Field(i)) {
				return false
			}
		}
	case reflect.Array:
		for i := range v.Len() {
			if !id.add(v.Index(i)) {
				return false
			}
		}
	case reflect.Pointer, reflect.Map, reflect.Slice:
		id.key += fmt.Sprintf("%x,", v.Pointer())
		if isGoObject(v) {
			id.pointers = append(id.pointers, weak.Make((*byte)(v.UnsafePointer())))
		}
	default:
		id.key += fmt.Sprintf("%#v,", v)
	}
	return true
}

// isGoObject reports whether a weak pointer can follow v. A slice may be a mapped file, and empty values share an address.
func isGoObject(v reflect.Value) bool {
	to := v.Type().Elem()
	return !v.IsNil() && (v.Kind() == reflect.Map || v.Kind() == reflect.Pointer && to.Size() > 0 && !strings.HasPrefix(to.Name(), "_Ctype_"))
}

func (id identity) isAlive() bool {
	return !slices.ContainsFunc(id.pointers, func(p weak.Pointer[byte]) bool { return p.Value() == nil })
}
