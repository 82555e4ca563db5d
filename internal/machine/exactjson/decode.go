package exactjson

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Unmarshal is like json.Unmarshal, for what an [Encoder] has written.
func Unmarshal[T any](data []byte, into *T) error {
	err := unmarshal(data, reflect.ValueOf(into).Elem())
	if err == nil {
		CanonicalizeTimes(into)
	}
	return err
}

// unmarshal decodes into an addressable v, and leaves the locations of times to its caller.
func unmarshal(data []byte, v reflect.Value) error {
	if (bytes.Contains(data, []byte(`\udc`)) || infoOf(v.Type()).hasTimeKeys) && json.Valid(data) {
		return (&decoder{rest: data, keepsBytes: true}).value(v)
	}
	return json.Unmarshal(data, v.Addr().Interface())
}

func validate(data []byte) error {
	if json.Valid(data) {
		return nil
	}
	return json.Unmarshal(data, new(any)) // it says what is wrong
}

// FinishCommand canonicalizes the times of a command that encoding/json has decoded from data without an error.
// Its strings stay as they are, so a client cannot send invalid UTF-8.
func FinishCommand[T any](data []byte, command *T) error {
	info := infoOf(reflect.TypeFor[T]())
	if info.hasTimeKeys { // two keys may be one time, and only the text says which is the last
		v := reflect.ValueOf(command).Elem()
		v.SetZero()
		if err := (&decoder{rest: data}).value(v); err != nil {
			return err
		}
	}
	if info.hasTimes {
		CanonicalizeTimes(command)
	}
	return nil
}

// A decoder reads the objects, arrays and strings of valid JSON. It leaves all else to encoding/json, including
// values that do not fit their type.
type decoder struct {
	rest       []byte
	keepsBytes bool // escaped bytes are restored, and do not become U+FFFD
}

// peek skips white space and separators, and returns the next byte.
func (d *decoder) peek() byte {
	for d.rest[0] <= ' ' || d.rest[0] == ',' || d.rest[0] == ':' {
		d.rest = d.rest[1:]
	}
	return d.rest[0]
}

// take returns the next value's JSON.
func (d *decoder) take() []byte {
	d.peek()
	length, _ := measure(d.rest)
	text := d.rest[:length:length]
	d.rest = d.rest[length:]
	return text
}

// text reads a string.
func (d *decoder) text() string {
	if d.keepsBytes {
		return string(unquote(d.take()))
	}
	var s string
	_ = json.Unmarshal(d.take(), &s) // it is valid
	return s
}

// members reads an object or an array. The function must read one member.
func (d *decoder) members(read func() error) error {
	d.rest = d.rest[1:]
	for d.peek() != '}' && d.peek() != ']' {
		if err := read(); err != nil {
			return err
		}
	}
	d.rest = d.rest[1:]
	return nil
}

// value decodes into an addressable v.
func (d *decoder) value(v reflect.Value) error {
	switch next, kind, info := d.peek(), v.Kind(), infoOf(v.Type()); {
	case kind == reflect.Struct && next == '{' && info.unmarshaler == noMethod:
		return d.members(func() error { return d.field(v, info.fields) })
	case !v.CanSet():
		return fmt.Errorf("cannot set the embedded, unexported %s", v.Type())
	case info.unmarshaler == textMethod && next == '"':
		return v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(d.text()))
	case info.unmarshaler != noMethod, next == 'n':
	case kind == reflect.Pointer:
		return d.value(allocated(v))
	case kind == reflect.String && next == '"' && v.Type() != numberType:
		v.SetString(d.text())
		return nil
	case kind == reflect.Map && next == '{':
		if v.IsNil() {
			v.Set(reflect.MakeMap(v.Type()))
		}
		return d.members(func() error { return d.entry(v) })
	case (kind == reflect.Slice || kind == reflect.Array) && next == '[':
		return d.list(v)
	case kind == reflect.Interface && v.NumMethod() == 0 && untyped[next] != nil:
		value := reflect.New(untyped[next]).Elem()
		err := d.value(value)
		v.Set(value)
		return err
	}
	return json.Unmarshal(d.take(), v.Addr().Interface())
}

// untyped has the types that an empty interface gets, by the first byte of their JSON.
var untyped = map[byte]reflect.Type{'"': reflect.TypeFor[string](), '[': reflect.TypeFor[[]any](), '{': reflect.TypeFor[map[string]any]()}

func allocated(pointer reflect.Value) reflect.Value {
	if pointer.IsNil() {
		pointer.Set(reflect.New(pointer.Type().Elem()))
	}
	return pointer.Elem()
}

func (d *decoder) list(v reflect.Value) error {
	next := elementsOf(v)
	return d.members(func() error {
		if element := next(); element.IsValid() {
			return d.value(element)
		}
		d.take()
		return nil
	})
}

// elementsOf empties a slice or an array. Its result returns one more element at each call, or an invalid value if
// the array is full.
func elementsOf(v reflect.Value) (next func() reflect.Value) {
	if v.Kind() == reflect.Slice {
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
	} else {
		v.SetZero()
	}
	n := 0
	return func() reflect.Value {
		n++
		if v.Kind() == reflect.Slice {
			v.Grow(1)
			v.SetLen(n)
		}
		if n > v.Len() {
			return reflect.Value{}
		}
		return v.Index(n - 1)
	}
}

func (d *decoder) field(v reflect.Value, fields []field) error {
	name := d.text()
	f := fieldNamed(fields, name)
	if f == nil {
		d.take()
		return nil
	}
	target, err := f.in(v)
	if err != nil {
		return err
	}
	from := d
	if f.isQuoted && d.peek() == '"' {
		from = &decoder{[]byte(d.text()), d.keepsBytes}
		if !json.Valid(from.rest) {
			return fmt.Errorf("the field %q has the option string, but no JSON in its string", name)
		}
	}
	return blameField(from.value(target), v.Type(), name)
}

// fieldNamed returns nil for an unknown name.
func fieldNamed(fields []field, name string) *field {
	i := slices.IndexFunc(fields, func(f field) bool { return f.name == name })
	if i < 0 {
		i = slices.IndexFunc(fields, func(f field) bool { return strings.EqualFold(f.name, name) })
	}
	if i < 0 {
		return nil
	}
	return &fields[i]
}

// in returns the field of a struct, and allocates the embedded structs on the way.
func (f *field) in(v reflect.Value) (reflect.Value, error) {
	for _, step := range f.index {
		if v.Kind() == reflect.Pointer {
			if v.IsNil() && !v.CanSet() {
				return v, fmt.Errorf("cannot set the embedded, unexported %s", v.Type())
			}
			v = allocated(v)
		}
		v = v.Field(step)
	}
	return v, nil
}

// blameField adds a field's name to the path in an error about a value's type.
func blameField(err error, owner reflect.Type, name string) error {
	switch misfit, ok := errors.AsType[*json.UnmarshalTypeError](err); {
	case !ok:
	case misfit.Field == "":
		misfit.Struct, misfit.Field = owner.Name(), name
	default:
		misfit.Field = name + "." + misfit.Field
	}
	return err
}

func (d *decoder) entry(m reflect.Value) error {
	key, value := reflect.New(m.Type().Key()).Elem(), reflect.New(m.Type().Elem()).Elem()
	if err := d.key(key); err != nil {
		return err
	}
	if err := d.value(value); err != nil {
		return err
	}
	new(timeWalk).visit(key, 0)
	m.SetMapIndex(key, value)
	return nil
}

func (d *decoder) key(key reflect.Value) error {
	if _, ok := key.Addr().Interface().(encoding.TextUnmarshaler); ok {
		return d.value(key)
	}
	return setKey(key, d.text())
}

// setKey is for a key that is a string or an integer.
func setKey(key reflect.Value, name string) error {
	switch {
	case key.Kind() == reflect.String:
		key.SetString(name)
		return nil
	case key.CanInt():
		n, err := strconv.ParseInt(name, 10, key.Type().Bits())
		key.SetInt(n)
		return err
	case key.CanUint():
		n, err := strconv.ParseUint(name, 10, key.Type().Bits())
		key.SetUint(n)
		return err
	}
	return fmt.Errorf("JSON has no keys of type %s", key.Type())
}
