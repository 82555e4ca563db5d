package exactjson

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
)

// ErrRead marks an error of the reader, which says nothing about the JSON.
var ErrRead = errors.New("read the snapshot")

// Decode is [Unmarshal] for all that r has. It holds only a chunk of the JSON at a time, unless a single string, interface,
// unknown field or value with its own decoder is longer. After an error, it may have decoded a part.
func Decode[T any](r io.Reader, into *T) error { return decodeInChunks(r, into, chunkBytes) }

func decodeInChunks(r io.Reader, into any, chunk int) error {
	s := &stream{r: r, chunk: chunk}
	v := reflect.ValueOf(into).Elem()
	err := s.value(v, infoOf(v.Type()))
	if err == nil && s.skipSpace() {
		err = errors.New("there is more data after its end")
	}
	if s.err != nil && s.err != io.EOF {
		return fmt.Errorf("%w: %w", ErrRead, s.err)
	}
	if err == nil && s.hasForeignTimes {
		CanonicalizeTimes(into)
	}
	return err
}

// A stream splits objects and arrays into their members, and checks the punctuation between those. The functions
// setScalar and unmarshal validate and decode each piece.
type stream struct {
	r     io.Reader
	err   error // of r
	chunk int
	buf   []byte
	rest  []byte // the part of buf that is read and not yet used
	depth int

	hasForeignTimes bool // unmarshal may have decoded a time, whose location is not yet canonical
}

// fill adds to rest, and reports whether there was more. It overwrites the bytes that were used.
func (s *stream) fill() bool {
	had := len(s.rest)
	if had == cap(s.rest) {
		if had >= len(s.buf)/2 || len(s.buf) < s.chunk {
			s.buf = make([]byte, max(2*len(s.buf), min(s.chunk, 512)))
		}
		s.rest = s.buf[:copy(s.buf, s.rest)]
	}
	for len(s.rest) == had && s.err == nil {
		var n int
		n, s.err = s.r.Read(s.rest[had:cap(s.rest)])
		s.rest = s.rest[:had+n]
	}
	return len(s.rest) > had
}

// skipSpace reports whether anything follows.
func (s *stream) skipSpace() bool {
	for len(s.rest) > 0 || s.fill() {
		if c := s.rest[0]; c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return true
		}
		s.rest = s.rest[1:]
	}
	return false
}

func (s *stream) isAt(c byte) bool { return s.skipSpace() && s.rest[0] == c }

func (s *stream) expect(c byte) error {
	if !s.skipSpace() {
		return io.ErrUnexpectedEOF
	}
	if s.rest[0] != c {
		return fmt.Errorf("invalid character %q in place of %q", s.rest[0], c)
	}
	s.rest = s.rest[1:]
	return nil
}

// take returns the text up to the punctuation after the next value. It is not validated, and lasts until the next read.
func (s *stream) take() (text []byte) {
	n, open := 0, 0
scan:
	for ; n < len(s.rest) || s.fill(); n++ {
		switch s.rest[n] {
		case '"':
			n = s.closingQuote(n + 1)
		case '{', '[':
			open++
		case '}', ']':
			if open == 0 {
				break scan
			}
			open--
		case ',', ':':
			if open == 0 {
				break scan
			}
		}
	}
	text, s.rest = s.rest[:n:n], s.rest[n:]
	return text
}

// closingQuote returns the place in rest of the quote that ends a string, or of the last byte if the string is cut short.
func (s *stream) closingQuote(from int) int {
	for n := from; n < len(s.rest) || s.fill(); {
		i := bytes.IndexByte(s.rest[n:], '"')
		if i < 0 {
			n = len(s.rest)
			continue
		}
		n += i
		backslashes := 0
		for s.rest[n-1-backslashes] == '\\' { // at the latest, the opening quote ends this
			backslashes++
		}
		if backslashes%2 == 0 {
			return n
		}
		n++
	}
	return len(s.rest) - 1
}

// value decodes into an addressable v.
func (s *stream) value(v reflect.Value, info *typeInfo) error {
	if !s.skipSpace() {
		return io.ErrUnexpectedEOF
	}
	switch next, kind := s.rest[0], v.Kind(); {
	case info.unmarshaler != noMethod:
	case kind == reflect.Pointer && next != 'n' && v.Type().Name() == "" && v.Type().Elem().Kind() != reflect.Pointer:
		return s.value(allocated(v), info.elem())
	case kind == reflect.Struct && next == '{':
		return s.structure(v, info.fields)
	case kind == reflect.Map && next == '{':
		return s.mapping(v, info.elem())
	case (kind == reflect.Slice || kind == reflect.Array) && next == '[':
		return s.list(v, info.elem())
	}
	text := s.take()
	if setScalar(v, info, text) {
		return nil
	}
	s.hasForeignTimes = s.hasForeignTimes || info.hasTimes
	return unmarshal(text, v)
}

// members reads an object or an array, from its opening bracket on. The function must read one member.
func (s *stream) members(closing byte, read func() error) error {
	s.rest = s.rest[1:]
	s.depth++
	if s.depth > depthMax {
		return errTooDeep
	}
	for more := !s.isAt(closing); more; {
		if err := read(); err != nil {
			return err
		}
		more = s.isAt(',')
		if more {
			s.rest = s.rest[1:]
		}
	}
	s.depth--
	return s.expect(closing)
}

// name reads a member's name, and returns its valid JSON.
func (s *stream) name() ([]byte, error) {
	if !s.isAt('"') {
		return nil, s.expect('"')
	}
	text := s.take()
	if !isVerbatim(text) {
		if err := validate(text); err != nil {
			return nil, err
		}
		text = bytes.TrimRight(text, " \t\r\n")
	}
	return text, s.expect(':') // take has read it, so this overwrites nothing
}

func (s *stream) structure(v reflect.Value, fields []field) error {
	expected := fields // an Encoder writes them in this order
	return s.members('}', func() error {
		s.skipSpace()
		for i := range expected {
			if f := &expected[i]; bytes.HasPrefix(s.rest, f.label) {
				s.rest, expected = s.rest[len(f.label):], expected[i+1:]
				return s.field(v, f)
			}
		}
		label, err := s.name()
		if err != nil {
			return err
		}
		if f := fieldNamed(fields, string(unquote(label))); f != nil {
			return s.field(v, f)
		}
		return validate(s.take())
	})
}

// field reads the value of a struct's field.
func (s *stream) field(v reflect.Value, f *field) error {
	target, err := f.in(v)
	if err != nil {
		return err
	}
	if target.CanSet() && !f.isQuoted {
		return blameField(s.value(target, f.info()), v.Type(), f.name)
	}
	s.hasForeignTimes = s.hasForeignTimes || f.info().hasTimes
	return unmarshal(slices.Concat([]byte("{"), f.label, s.take(), []byte("}")), v)
}

func (s *stream) mapping(m reflect.Value, elem *typeInfo) error {
	if m.IsNil() {
		m.Set(reflect.MakeMap(m.Type()))
	}
	key, value := reflect.New(m.Type().Key()).Elem(), reflect.New(m.Type().Elem()).Elem()
	keyInfo := infoOf(key.Type())
	return s.members('}', func() error {
		value.SetZero()
		if err := s.key(key, keyInfo); err != nil {
			return err
		}
		if err := s.value(value, elem); err != nil {
			return err
		}
		m.SetMapIndex(key, value)
		return nil
	})
}

func (s *stream) key(key reflect.Value, info *typeInfo) error {
	label, err := s.name()
	if err != nil {
		return err
	}
	if info.unmarshaler == noMethod {
		return setKey(key, string(unquote(label)))
	}
	key.SetZero()
	err = (&decoder{rest: label, keepsBytes: true}).key(key)
	new(timeWalk).visit(key, 0)
	return err
}

func (s *stream) list(v reflect.Value, elem *typeInfo) error {
	next := elementsOf(v)
	return s.members(']', func() error {
		if element := next(); element.IsValid() {
			return s.value(element, elem)
		}
		return validate(s.take())
	})
}
