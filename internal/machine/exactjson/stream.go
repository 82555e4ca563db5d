package exactjson

import (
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
	err := s.value(reflect.ValueOf(into).Elem())
	if err == nil && s.skipSpace() {
		err = errors.New("there is more data after its end")
	}
	if s.err != nil && s.err != io.EOF {
		return fmt.Errorf("%w: %w", ErrRead, s.err)
	}
	if err == nil {
		CanonicalizeTimes(into)
	}
	return err
}

// A stream splits long objects and arrays into their members, and checks the punctuation between those. The function
// unmarshal validates and decodes each piece.
type stream struct {
	r     io.Reader
	err   error // of r
	chunk int
	buf   []byte
	rest  []byte // the part of buf that is read and not yet used
	depth int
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
// With onlyShort, it takes nothing if that is longer than a chunk.
func (s *stream) take(onlyShort bool) (text []byte, ok bool) {
	n, open, inString, isEscaped := 0, 0, false, false
scan:
	for ; n < len(s.rest) || s.fill(); n++ {
		switch c := s.rest[n]; {
		case onlyShort && n > s.chunk:
			return nil, false
		case isEscaped:
			isEscaped = false
		case c == '"':
			inString = !inString
		case inString:
			isEscaped = c == '\\'
		case c == '{' || c == '[':
			open++
		case open == 0 && (c == ',' || c == ':' || c == '}' || c == ']'):
			break scan
		case c == '}' || c == ']':
			open--
		}
	}
	text, s.rest = s.rest[:n:n], s.rest[n:]
	return text, true
}

// canSplit reports whether the next value can be decoded into a type member by member.
func (s *stream) canSplit(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t.Kind() {
	case reflect.Struct, reflect.Map:
		return s.isAt('{') && infoOf(t).unmarshaler == noMethod
	case reflect.Slice, reflect.Array:
		return s.isAt('[') && infoOf(t).unmarshaler == noMethod
	}
	return false
}

func (s *stream) value(v reflect.Value) error {
	if text, ok := s.take(s.canSplit(v.Type())); ok {
		return unmarshal(text, v)
	}
	return s.split(v)
}

func (s *stream) split(v reflect.Value) error {
	switch v.Kind() {
	case reflect.Pointer:
		return s.split(allocated(v))
	case reflect.Struct:
		return s.members('}', func() error { return s.field(v) })
	case reflect.Map:
		return s.mapping(v)
	}
	return s.list(v)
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
	text, _ := s.take(false)
	if err := validate(text); err != nil {
		return nil, err
	}
	return text, s.expect(':') // take has read it, so this overwrites nothing
}

func (s *stream) field(v reflect.Value) error {
	label, err := s.name()
	if err != nil {
		return err
	}
	name, object := (&decoder{rest: label}).text(), slices.Concat([]byte("{"), label, []byte(":"))
	f := fieldNamed(infoOf(v.Type()).fields, name)
	var target reflect.Value
	if f != nil {
		if target, err = f.in(v); err != nil {
			return err
		}
	}
	if target.CanSet() && !f.isQuoted {
		return blameField(s.value(target), v.Type(), name)
	}
	text, _ := s.take(false)
	return unmarshal(slices.Concat(object, text, []byte("}")), v)
}

func (s *stream) mapping(m reflect.Value) error {
	if m.IsNil() {
		m.Set(reflect.MakeMap(m.Type()))
	}
	key, value := reflect.New(m.Type().Key()).Elem(), reflect.New(m.Type().Elem()).Elem()
	return s.members('}', func() error {
		key.SetZero()
		value.SetZero()
		label, err := s.name()
		if err != nil {
			return err
		}
		if err := (&decoder{rest: label, keepsBytes: true}).key(key); err != nil {
			return err
		}
		if err := s.value(value); err != nil {
			return err
		}
		new(timeWalk).visit(key, 0)
		m.SetMapIndex(key, value)
		return nil
	})
}

func (s *stream) list(v reflect.Value) error {
	next := elementsOf(v)
	return s.members(']', func() error {
		if element := next(); element.IsValid() {
			return s.value(element)
		}
		text, _ := s.take(false)
		return validate(text)
	})
}
