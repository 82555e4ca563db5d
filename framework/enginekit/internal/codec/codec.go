// Package codec encodes the messages of a protocol by reflection. Equal messages have equal bytes in every process.
// Decoding allocates in proportion to its input, and never panics.
//
// A message is the hash of its type (4 bytes) and its fields in order. Numbers are varints. Strings and slices
// begin with their length.
package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// Codec knows the messages of one protocol. It is safe for concurrent use.
type Codec struct {
	hashes map[reflect.Type]uint32
	types  map[uint32]reflect.Type
}

// New returns an error if one of the messages has a type that cannot be encoded.
func New(messages []any) (*Codec, error) {
	c := &Codec{hashes: map[reflect.Type]uint32{}, types: map[uint32]reflect.Type{}}
	for _, m := range messages {
		t := reflect.TypeOf(m)
		if t == nil || t.Kind() != reflect.Struct || t.Name() == "" {
			return nil, fmt.Errorf("message %T: a message must be a named struct, not a pointer to one", m)
		}
		fields, err := layout(t, nil)
		if err != nil {
			return nil, fmt.Errorf("message %s: %w", t.Name(), err)
		}
		hash := crc32.ChecksumIEEE([]byte(t.Name() + fields))
		if other := c.types[hash]; other != nil {
			return nil, fmt.Errorf("messages %s and %s cannot be told apart: rename or remove one", other, t)
		}
		c.hashes[t], c.types[hash] = hash, t
	}
	return c, nil
}

// layout describes a type as far as its encoding depends on it.
func layout(t reflect.Type, outer []reflect.Type) (string, error) {
	if slices.Contains(outer, t) {
		return "", fmt.Errorf("type %s contains itself", t)
	}
	outer = append(outer, t)
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Bool, t.Kind() == reflect.String, zero.CanInt(), zero.CanUint():
		return t.Kind().String(), nil
	case t.Kind() == reflect.Slice:
		element, err := layout(t.Elem(), outer)
		if err == nil && t.Elem().Size() == 0 {
			err = fmt.Errorf("the elements of %s are empty", t)
		}
		return "[]" + element, err
	case t.Kind() != reflect.Struct:
		return "", fmt.Errorf("type %s is not a boolean, an integer, a string, a slice or a struct", t)
	}
	var fields []string
	for f := range t.Fields() {
		if !f.IsExported() {
			return "", fmt.Errorf("field %s must be exported", f.Name)
		}
		field, err := layout(f.Type, outer)
		if err != nil {
			return "", fmt.Errorf("field %s: %w", f.Name, err)
		}
		fields = append(fields, f.Name+" "+field)
	}
	return "{" + strings.Join(fields, ";") + "}", nil
}

// Summary describes an encoded message.
type Summary struct {
	Name string
	// Values counts the values that are no no-ops, and ValueBytes is their size.
	Values, ValueBytes int
}

// Append appends an encoded message to b.
func (c *Codec) Append(b []byte, m any) ([]byte, Summary, error) {
	v := reflect.ValueOf(m)
	hash, ok := c.hashes[reflect.TypeOf(m)]
	if !ok {
		return nil, Summary{}, fmt.Errorf("type %T is not in Spec.Messages", m)
	}
	e := encoder{binary.LittleEndian.AppendUint32(b, hash), Summary{Name: v.Type().Name()}}
	e.encode(v)
	return e.b, e.Summary, nil
}

type encoder struct {
	b []byte
	Summary
}

var valueType = reflect.TypeFor[protocol.Value]()

func (e *encoder) encode(v reflect.Value) {
	switch {
	case v.CanUint():
		e.b = binary.AppendUvarint(e.b, v.Uint())
	case v.CanInt():
		e.b = binary.AppendVarint(e.b, v.Int())
	case v.Kind() == reflect.Bool && v.Bool():
		e.b = append(e.b, 1)
	case v.Kind() == reflect.Bool:
		e.b = append(e.b, 0)
	case v.Kind() == reflect.String:
		e.b = append(binary.AppendUvarint(e.b, uint64(v.Len())), v.String()...)
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			e.encode(v.Field(i))
		}
	case v.Type().Elem().Kind() == reflect.Uint8:
		e.b = AppendBytes(e.b, v.Bytes())
		if v.Type() == valueType && v.Len() > 0 {
			e.Values++
			e.ValueBytes += v.Len()
		}
	default:
		e.b = binary.AppendUvarint(e.b, uint64(v.Len()))
		for i := range v.Len() {
			e.encode(v.Index(i))
		}
	}
}

// The errors of Decode.
var (
	ErrUnknown   = errors.New("this build of the protocol has no such type of message")
	ErrMalformed = errors.New("malformed data")
)

// Decode returns a message. Its slices of bytes are parts of b.
func (c *Codec) Decode(b []byte) (any, error) {
	if len(b) < 4 {
		return nil, ErrMalformed
	}
	t := c.types[binary.LittleEndian.Uint32(b)]
	if t == nil {
		return nil, ErrUnknown
	}
	v, r := reflect.New(t).Elem(), &Reader{Rest: b[4:]}
	decode(r, v)
	if r.Err != nil || len(r.Rest) > 0 {
		return nil, ErrMalformed
	}
	return v.Interface(), nil
}

func decode(r *Reader, v reflect.Value) {
	switch {
	case v.CanUint():
		v.SetUint(r.Uint())
	case v.CanInt():
		zigzag := r.Uint()
		v.SetInt(int64(zigzag>>1) ^ -int64(zigzag&1))
	case v.Kind() == reflect.Bool:
		v.SetBool(r.Uint() != 0)
	case v.Kind() == reflect.String:
		v.SetString(string(r.Bytes()))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			decode(r, v.Field(i))
		}
	case v.Type().Elem().Kind() == reflect.Uint8:
		v.SetBytes(r.Bytes())
	default:
		n := r.length() // each element takes at least one byte
		v.Grow(n)
		v.SetLen(n)
		for i := 0; i < n && r.Err == nil; i++ {
			decode(r, v.Index(i))
		}
	}
}
