package exactjson

import (
	"bytes"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// depthMax is the deepest nesting that encoding/json reads.
	depthMax = 10_000
	// chunkBytes is how much an Encoder collects before it writes. A single string or marshaler can add any amount.
	chunkBytes = 64 << 10
)

var errTooDeep = fmt.Errorf("it has a cycle, or is nested more than %d levels deep, and could not be restored: use a slice in place of a linked list", depthMax)

// Marshal returns the JSON of v.
func Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	if err := NewEncoder(&b).Encode(v); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}

// An Encoder writes JSON in chunks, so it never holds all of it.
type Encoder struct {
	w     io.Writer
	buf   []byte
	depth int // of open objects and arrays

	postpone func(Part) // nil unless it captures
}

// NewEncoder returns an Encoder that writes to w.
func NewEncoder(w io.Writer) *Encoder { return &Encoder{w: w} }

// Encode writes v, without a newline. After an error, it may have written a part.
func (e *Encoder) Encode(v any) error {
	e.buf, e.depth = e.buf[:0], 0
	if err := e.value(reflect.ValueOf(v), nil, false); err != nil {
		return err
	}
	return e.flush()
}

func (e *Encoder) flush() error {
	_, err := e.w.Write(e.buf)
	e.buf = e.buf[:0]
	return err
}

// value follows pointers and interfaces, until it finds a marshaler or something else to write. It looks up
// the info if that is nil.
func (e *Encoder) value(v reflect.Value, info *typeInfo, isQuoted bool) error {
	if len(e.buf) >= chunkBytes {
		if err := e.flush(); err != nil {
			return err
		}
	}
	for range depthMax {
		refers := v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface
		if !v.IsValid() || refers && v.IsNil() {
			e.buf = append(e.buf, "null"...)
			return nil
		}
		if info == nil {
			info = infoOf(v.Type())
		}
		switch {
		case info.isTime:
			return e.time(v)
		case info.addrMarshaler != noMethod && v.CanAddr():
			return e.marshaler(v.Addr().Interface(), info.addrMarshaler)
		case info.marshaler != noMethod:
			return e.marshaler(v.Interface(), info.marshaler)
		case v.Kind() == reflect.Pointer:
			v, info = v.Elem(), info.elem()
		case refers:
			v, info = v.Elem(), nil
		case isQuoted:
			return e.quoted(v, info)
		default:
			return e.byKind(v, info)
		}
	}
	return errTooDeep
}

func (e *Encoder) byKind(v reflect.Value, info *typeInfo) error {
	switch kind := v.Kind(); {
	case kind == reflect.String && v.Type() != numberType:
		e.buf = appendString(e.buf, v.String())
	case kind == reflect.Bool:
		e.buf = strconv.AppendBool(e.buf, v.Bool())
	case v.CanInt():
		e.buf = strconv.AppendInt(e.buf, v.Int(), 10)
	case v.CanUint():
		e.buf = strconv.AppendUint(e.buf, v.Uint(), 10)
	case v.CanFloat() && hasNoExponent(v.Float()):
		e.buf = strconv.AppendFloat(e.buf, v.Float(), 'f', -1, v.Type().Bits())
	case kind == reflect.Struct:
		return e.structure(v, info.fields)
	case (kind == reflect.Map || kind == reflect.Slice) && v.IsNil():
		e.buf = append(e.buf, "null"...)
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 && info.elem().addrMarshaler == noMethod:
		e.buf = append(base64.StdEncoding.AppendEncode(append(e.buf, '"'), v.Bytes()), '"')
	case kind == reflect.Map, kind == reflect.Slice:
		return e.collection(v, info)
	case kind == reflect.Array:
		return e.list(v, info.elem())
	default:
		return e.delegate(v.Interface())
	}
	return nil
}

func (e *Encoder) time(v reflect.Value) error {
	t, _ := reflect.TypeAssert[time.Time](v)
	b, err := t.AppendText(append(e.buf, '"'))
	if err != nil {
		return e.delegate(t) // for its error
	}
	e.buf = append(b, '"')
	return nil
}

// collection writes a map or a slice.
func (e *Encoder) collection(v reflect.Value, info *typeInfo) error {
	if postpone := e.postpone; postpone != nil && isWorthCopying(v, info) && e.depth+copyDepthMax < depthMax {
		if part := copyOf(v, info); part != nil {
			err := e.flush()
			postpone(part)
			return err
		}
		e.postpone = nil // or each collection on the way to the obstacle would be copied in vain
		defer func() { e.postpone = postpone }()
	}
	if v.Kind() == reflect.Map {
		return e.mapping(v, info)
	}
	return e.list(v, info.elem())
}

// hasNoExponent is true well within the range in which json.Marshal writes none.
func hasNoExponent(f float64) bool { return f == 0 || math.Abs(f) > 1e-5 && math.Abs(f) < 1e20 }

// quoted writes a scalar's JSON as a string.
func (e *Encoder) quoted(v reflect.Value, info *typeInfo) error {
	start := len(e.buf)
	err := e.byKind(v, info)
	e.buf = appendString(e.buf[:start], string(e.buf[start:]))
	return err
}

// delegate leaves a value to encoding/json.
func (e *Encoder) delegate(v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if _, depth := measure(text); e.depth+depth > depthMax {
		return errTooDeep
	}
	e.buf = append(e.buf, text...)
	return nil
}

func (e *Encoder) marshaler(v any, by method) error {
	if by == jsonMethod {
		return e.delegate(v)
	}
	text, err := textOf(v.(encoding.TextMarshaler))
	e.buf = appendString(e.buf, text)
	return err
}

func textOf(v encoding.TextMarshaler) (string, error) {
	text, err := v.MarshalText()
	if err != nil {
		return "", fmt.Errorf("MarshalText of %T: %w", v, err)
	}
	return string(text), nil
}

func (e *Encoder) open(bracket byte) error {
	e.buf = append(e.buf, bracket)
	e.depth++
	if e.depth > depthMax {
		return errTooDeep
	}
	return nil
}

// member writes a value and a comma.
func (e *Encoder) member(v reflect.Value, info *typeInfo, isQuoted bool) error {
	err := e.value(v, info, isQuoted)
	e.buf = append(e.buf, ',')
	return err
}

// close replaces the last member's comma. That is still in the buffer, which is flushed only before a value.
func (e *Encoder) close(bracket byte) {
	e.buf = append(bytes.TrimSuffix(e.buf, []byte{','}), bracket)
	e.depth--
}

func (e *Encoder) list(v reflect.Value, elem *typeInfo) error {
	if err := e.open('['); err != nil {
		return err
	}
	for i := range v.Len() {
		if err := e.member(v.Index(i), elem, false); err != nil {
			return err
		}
	}
	e.close(']')
	return nil
}

func (e *Encoder) structure(v reflect.Value, fields []field) error {
	if err := e.open('{'); err != nil {
		return err
	}
	for i := range fields {
		f := &fields[i]
		value, behindNil := v.FieldByIndexErr(f.index)
		if behindNil != nil || f.omitEmpty && isEmpty(value) || f.omitZero && isZero(value, f.zeroBy) {
			continue
		}
		e.buf = append(e.buf, f.label...)
		if err := e.member(value, f.info(), f.isQuoted); err != nil {
			return err
		}
	}
	e.close('}')
	return nil
}

func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Array, reflect.Map, reflect.Slice:
		return v.Len() == 0
	case reflect.Pointer, reflect.Interface:
		return v.IsNil()
	}
	return isScalar(v.Kind()) && v.IsZero()
}

func isZero(v reflect.Value, by zeroTest) bool {
	switch {
	case v.Type() == timeType:
		t, _ := reflect.TypeAssert[time.Time](v) // this does not allocate
		return t.IsZero()
	case by == zeroByMethod:
		if v.Kind() == reflect.Interface {
			v = v.Elem()
		}
		return !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() || v.Interface().(zeroer).IsZero()
	case by == zeroByAddrMethod:
		return addressable(v).Addr().Interface().(zeroer).IsZero()
	}
	return v.IsZero()
}

// addressable returns v, or else a copy.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

func (e *Encoder) mapping(v reflect.Value, info *typeInfo) error {
	if v.Len() == 0 && !info.hasPlainKeys {
		return e.delegate(v.Interface()) // it checks the type of the keys
	}
	if err := e.open('{'); err != nil {
		return err
	}
	write := e.entriesByCopy
	if info.hasPlainKeys {
		write = e.entriesByName
	}
	if err := write(v, info.elem()); err != nil {
		return err
	}
	e.close('}')
	return nil
}

func (e *Encoder) entry(name string, value reflect.Value, info *typeInfo) error {
	e.buf = append(appendString(e.buf, name), ':')
	return e.member(value, info, false)
}

// entriesByName sorts only the names, and looks the values up, because one map is often most of a state.
func (e *Encoder) entriesByName(m reflect.Value, elem *typeInfo) error {
	names, key := make([]string, 0, m.Len()), reflect.New(m.Type().Key()).Elem()
	for each := m.MapRange(); each.Next(); {
		key.SetIterKey(each)
		names = append(names, plainName(key))
	}
	slices.Sort(names)
	for _, name := range names {
		if err := setKey(key, name); err != nil {
			return err
		}
		if err := e.entry(name, m.MapIndex(key), elem); err != nil {
			return err
		}
	}
	return nil
}

// entriesByCopy is for keys with MarshalText, whose names need not lead back to them.
func (e *Encoder) entriesByCopy(m reflect.Value, elem *typeInfo) error {
	type entry struct {
		name  string
		value reflect.Value
	}
	entries, key := make([]entry, 0, m.Len()), reflect.New(m.Type().Key()).Elem()
	for each := m.MapRange(); each.Next(); {
		key.SetIterKey(each)
		name, err := nameOf(key)
		if err != nil {
			return err
		}
		entries = append(entries, entry{name, each.Value()})
	}
	slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.name, b.name) })
	for i, each := range entries {
		entries[i] = entry{} // its memory is free for the JSON
		if err := e.entry(each.name, each.value, elem); err != nil {
			return err
		}
	}
	return nil
}

// nameOf is for the keys that are not plain.
func nameOf(key reflect.Value) (string, error) {
	if !key.Type().Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return "", fmt.Errorf("JSON has no keys of type %s", key.Type())
	}
	if (key.Kind() == reflect.Pointer || key.Kind() == reflect.Interface) && key.IsNil() {
		return "", nil
	}
	return textOf(key.Interface().(encoding.TextMarshaler))
}

func plainName(key reflect.Value) string {
	switch {
	case key.CanInt():
		return strconv.FormatInt(key.Int(), 10)
	case key.CanUint():
		return strconv.FormatUint(key.Uint(), 10)
	}
	return key.String()
}
