package exactjson

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

// A typeInfo caches what is slow to learn about a type.
type typeInfo struct {
	// The method that encodes a value, the one that encodes an addressable value, and the one that decodes.
	marshaler, addrMarshaler, unmarshaler method

	fields []field // of a struct, in the order of its JSON
	// hasTimes: a value can contain a time.Time. hasTimeKeys: a key of one of its maps can.
	hasTimes, hasTimeKeys bool

	isTime       bool // it is time.Time itself
	hasPlainKeys bool // it is a map by strings or integers, whose names need no method to be written

	// These are found at their first use, because a type can contain itself.
	elem    func() *typeInfo // of a pointer, slice, array or map
	isPlain func() bool      // see Capture
}

type method uint8

const (
	noMethod method = iota
	jsonMethod
	textMethod
)

var typeInfos sync.Map // reflect.Type → *typeInfo

func infoOf(t reflect.Type) *typeInfo {
	if known, ok := typeInfos.Load(t); ok {
		return known.(*typeInfo)
	}
	info := &typeInfo{
		marshaler:     methodOf[json.Marshaler, encoding.TextMarshaler](t),
		addrMarshaler: methodOf[json.Marshaler, encoding.TextMarshaler](reflect.PointerTo(t)),
		unmarshaler:   methodOf[json.Unmarshaler, encoding.TextUnmarshaler](reflect.PointerTo(t)),
		hasTimes:      contains(t, mayBeTime),
		hasTimeKeys:   contains(t, isMapByTime),
		isTime:        t == timeType,
		hasPlainKeys:  t.Kind() == reflect.Map && isPlainKey(t.Key()),
		elem:          sync.OnceValue(func() *typeInfo { return infoOf(t.Elem()) }),
		isPlain:       sync.OnceValue(func() bool { return isPlainData(t, map[reflect.Type]bool{}) }),
	}
	if t == reflect.PointerTo(timeType) {
		info.marshaler = noMethod // it has only those of the time
	}
	if t.Kind() == reflect.Struct {
		info.fields = fieldsOf(t)
	}
	if dependsOnGoVersion(t) {
		info.marshaler, info.addrMarshaler, info.unmarshaler = jsonMethod, jsonMethod, jsonMethod
	}
	typeInfos.Store(t, info)
	return info
}

func isPlainKey(t reflect.Type) bool {
	isInteger := t.Kind() >= reflect.Int && t.Kind() <= reflect.Uintptr
	return t.Kind() == reflect.String || isInteger && !t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func methodOf[JSON, Text any](t reflect.Type) method {
	switch {
	case t.Implements(reflect.TypeFor[JSON]()):
		return jsonMethod
	case t.Implements(reflect.TypeFor[Text]()):
		return textMethod
	}
	return noMethod
}

// A field is a member of a struct's JSON object.
type field struct {
	name  string
	label []byte // the quoted name and a colon
	index []int  // longer than 1 for a field of an embedded struct
	typ   reflect.Type
	info  func() *typeInfo

	isNamedByTag        bool
	omitEmpty, omitZero bool
	isQuoted            bool // by the option "string"
	isInert             bool
	zeroBy              zeroTest
}

// A zeroTest is how the option omitzero judges a value.
type zeroTest uint8

const (
	zeroByValue zeroTest = iota
	zeroByMethod
	zeroByAddrMethod
)

type zeroer interface{ IsZero() bool }

func zeroTestOf(t reflect.Type) zeroTest {
	switch zeroerType := reflect.TypeFor[zeroer](); {
	case t.Implements(zeroerType):
		return zeroByMethod
	case reflect.PointerTo(t).Implements(zeroerType):
		return zeroByAddrMethod
	}
	return zeroByValue
}

// fieldsOf follows the documentation of json.Marshal. Of the fields with one name, the least nested wins, and among those
// the tagged one. If that leaves several, none is written.
func fieldsOf(t reflect.Type) (fields []field) {
	all := candidates(t, nil, map[embedding]bool{})
	for _, f := range all {
		hides := func(other field) bool {
			if other.name != f.name || slices.Equal(other.index, f.index) {
				return false
			}
			return len(other.index) < len(f.index) || len(other.index) == len(f.index) && (other.isNamedByTag || !f.isNamedByTag)
		}
		if !slices.ContainsFunc(all, hides) {
			fields = append(fields, f)
		}
	}
	return fields
}

// candidates lists the fields of a struct, and of the structs that it embeds.
func candidates(t reflect.Type, index []int, entered map[embedding]bool) (all []field) {
	for depth := range index {
		if entered[embedding{t, depth}] {
			return nil // all its fields are hidden
		}
	}
	// Of a struct that occurs twice at one depth, encoding/json drops the own fields, but keeps those of its first embedded structs.
	isRepeated := entered[embedding{t, len(index)}]
	entered[embedding{t, len(index)}] = true
	for f := range t.Fields() {
		target := f.Type
		if target.Kind() == reflect.Pointer && target.Name() == "" {
			target = target.Elem()
		}
		tag, embeds := f.Tag.Get("json"), f.Anonymous && target.Kind() == reflect.Struct
		if tag == "-" || !f.IsExported() && !embeds {
			continue
		}
		tagged, options := parseTag(tag)
		path := slices.Concat(index, f.Index)
		if embeds && tagged == "" {
			if !isRepeated {
				all = append(all, candidates(target, path, entered)...)
			}
			continue
		}
		name := cmp.Or(tagged, f.Name)
		all = append(all, field{
			name: name, label: append(appendString(nil, name), ':'), index: path, isNamedByTag: tagged != "",
			omitEmpty: slices.Contains(options, "omitempty"), omitZero: slices.Contains(options, "omitzero"),
			isQuoted: slices.Contains(options, "string") && isScalar(target.Kind()),
			typ:      f.Type, info: sync.OnceValue(func() *typeInfo { return infoOf(f.Type) }),
			isInert: isInert(f.Type), zeroBy: zeroTestOf(f.Type),
		})
	}
	return all
}

type embedding struct {
	t     reflect.Type
	depth int
}

// parseTag returns the name "" in place of one that Go 1.26 ignores.
func parseTag(tag string) (name string, options []string) {
	parts := strings.Split(tag, ",")
	for _, r := range parts[0] {
		isPunctuation := r >= ' ' && r <= '~' && !strings.ContainsRune("\"'`\\", r)
		if !isPunctuation && !unicode.IsLetter(r) && !unicode.IsDigit(r) {
			return "", parts[1:]
		}
	}
	return parts[0], parts[1:]
}

func isScalar(k reflect.Kind) bool {
	return k >= reflect.Bool && k <= reflect.Float64 || k == reflect.String
}

var numberType, timeType = reflect.TypeFor[json.Number](), reflect.TypeFor[time.Time]()
