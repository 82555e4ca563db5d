package outcome

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The warning of a dropped error has this attribute, by which 'diarchy plugin verify' finds it in a plugin's output.
const (
	CheckKey      = "check"
	DroppedErrors = "dropped-errors"
)

// Log gets the warnings, if it is set. Otherwise they go to slog's default logger.
var Log atomic.Pointer[slog.Logger]

// warnEvery limits the warnings about each type.
const warnEvery = 10 * time.Minute

// WarnIfDropsError logs a warning if the JSON of a result lacks a non-nil error that the result has.
func WarnIfDropsError(result any, remedy string) {
	v := reflect.ValueOf(result)
	path, found := new(search).find(v, false)
	if !found {
		return
	}
	now, warnedAt := time.Now(), &infoOf(v.Type()).warnedAt
	if last := warnedAt.Load(); last != nil && now.Sub(*last) < warnEvery || !warnedAt.CompareAndSwap(last, &now) {
		return
	}
	message := fmt.Sprintf("JSON has dropped the error in (%T)%s, so the caller cannot see it: %s", result, path, remedy)
	cmp.Or(Log.Load(), slog.Default()).Warn(message, CheckKey, DroppedErrors)
}

// DroppedField returns the path, such as ".err", of a field whose non-nil error the JSON of a result lacks. It ignores the
// elements of collections: their errors are not the whole result's, and the order of a map differs between replicas.
func DroppedField(result any) (path string, found bool) {
	return (&search{skipsElements: true}).find(reflect.ValueOf(result), false)
}

// A search ends after valuesMax values. That bounds its cost, and ends a cycle in a field that another one hides from JSON.
type search struct {
	visited       int
	skipsElements bool
}

const valuesMax = 10_000

// find returns the fields that lead to such an error. In a value that is hidden from JSON it follows no
// pointers: they may lead to memory that other goroutines change.
func (s *search) find(v reflect.Value, isHidden bool) (path string, found bool) {
	s.visited++
	if !v.IsValid() || s.visited > valuesMax {
		return "", false
	}
	info := infoOf(v.Type())
	switch {
	case !info.mayHoldError, !isHidden && (info.marshals || info.addrMarshals && v.CanAddr()):
		return "", false
	case v.Kind() == reflect.Interface:
		if v.Elem().Kind() == reflect.Struct && infoOf(v.Elem().Type()).dropsError(isHidden) {
			return "", true // even a zero value, such as context.DeadlineExceeded
		}
		return s.find(v.Elem(), isHidden)
	case info.dropsError(isHidden):
		return "", !v.IsZero()
	}
	switch v.Kind() {
	case reflect.Struct:
		for i, f := range info.fields {
			if path, found := s.find(v.Field(i), isHidden || !isWritten(f)); found {
				return "." + f.Name + path, true
			}
		}
	case reflect.Pointer:
		if !isHidden {
			return s.find(v.Elem(), false)
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		if !s.skipsElements && (!isHidden || infoOf(v.Type().Elem()).isError) {
			return s.findInElements(v, isHidden)
		}
	}
	return "", false
}

func (s *search) findInElements(v reflect.Value, isHidden bool) (path string, found bool) {
	for _, element := range v.Seq2() {
		if path, found := s.find(element, isHidden); found {
			return "[]" + path, true
		}
		if s.visited > valuesMax {
			break
		}
	}
	return "", false
}

// A typeInfo caches what is slow to learn about a type.
type typeInfo struct {
	isError, mayHoldError  bool
	marshals, addrMarshals bool
	isBlank                bool // its JSON is always {}
	fields                 []reflect.StructField
	warnedAt               atomic.Pointer[time.Time]
}

func (t *typeInfo) dropsError(isHidden bool) bool { return t.isError && (isHidden || t.isBlank) }

var (
	typeInfos sync.Map // reflect.Type → *typeInfo
	errorType = reflect.TypeFor[error]()
)

func infoOf(t reflect.Type) *typeInfo {
	known, ok := typeInfos.Load(t)
	if !ok {
		info := &typeInfo{
			isError: t.Implements(errorType), mayHoldError: mayHoldError(t, map[reflect.Type]bool{}),
			marshals: marshals(t), addrMarshals: marshals(reflect.PointerTo(t)),
		}
		if s := target(t); s.Kind() == reflect.Struct {
			info.fields = slices.Collect(s.Fields())
			info.isBlank = !info.marshals && !slices.ContainsFunc(info.fields, isWritten)
		}
		known, _ = typeInfos.LoadOrStore(t, info)
	}
	return known.(*typeInfo)
}

func mayHoldError(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Interface:
		return true
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return t.Implements(errorType) || mayHoldError(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			if mayHoldError(f.Type, seen) {
				return true
			}
		}
	}
	return t.Implements(errorType)
}

func isWritten(f reflect.StructField) bool {
	return (f.IsExported() || f.Anonymous && target(f.Type).Kind() == reflect.Struct) && f.Tag.Get("json") != "-"
}

func target(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

func marshals(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}
