package census

import (
	"bufio"
	"hash/maphash"
	"io"
)

var seed = maphash.MakeSeed()

// Read counts a series of JSON values. It returns nil as soon as r has anything else, or fails.
func Read(r io.Reader) *Census {
	s := newScanner(r, new(Census))
	for s.skipSpace() != 0 {
		if !s.value(&s.root, 0) {
			return nil
		}
	}
	if s.err != io.EOF {
		return nil
	}
	return s.Census
}

// A scanner reads JSON without decoding it. The tokens of encoding/json would make an upgrade many times
// slower, and would hold each string whole.
type scanner struct {
	*Census
	in   *bufio.Reader
	next byte // 0 after an error
	err  error
	// The beginning and the hash of the last string, number or word.
	text []byte
	hash maphash.Hash
}

func newScanner(r io.Reader, into *Census) *scanner {
	s := &scanner{Census: into, in: bufio.NewReaderSize(r, 64<<10)}
	s.hash.SetSeed(seed)
	s.advance()
	return s
}

func (s *scanner) advance() {
	if s.err == nil {
		s.next, s.err = s.in.ReadByte()
	}
}

func (s *scanner) skipSpace() byte {
	for s.next == ' ' || s.next == '\n' || s.next == '\t' || s.next == '\r' {
		s.advance()
	}
	return s.next
}

func (s *scanner) accept(b byte) bool {
	if s.skipSpace() != b {
		return false
	}
	s.advance()
	return true
}

// value counts one value at a path. Like the methods below, it returns false if that is not JSON.
func (s *scanner) value(p *path, depth int) bool {
	switch {
	case depth > nestingMax:
		return false
	case s.accept('['):
		if !s.accept(']') {
			return s.members(p, depth, ']')
		}
		p.zeros++
		return true
	case s.accept('{'):
		if !s.accept('}') {
			return s.members(p, depth, '}')
		}
		if depth > 1 {
			p.count++ // a member of a set
		}
		return true
	case !s.scalar():
		return false
	}
	s.count(p)
	return true
}

// count adds the last scalar to a path.
func (s *scanner) count(p *path) {
	switch string(s.text) {
	case "null", "false", "0", "0.0", `""`, `"0001-01-01T00:00:00Z"`:
		p.zeros++
	default:
		p.tally = p.plus(tally{1, s.hash.Sum64()})
	}
}

// name returns the beginning of the last string, without its quotes.
func (s *scanner) name() string { return string(s.text[1 : len(s.text)-1]) }

// skip reads a value that does not count.
func (s *scanner) skip() bool { return s.value(new(path), depthMax) }

// array reads an array, whose elements the function must read.
func (s *scanner) array(element func() bool) bool { return s.list('[', ']', element) }

// object reads an object, whose values the function must read.
func (s *scanner) object(value func(key string) bool) bool {
	return s.list('{', '}', func() bool { return s.skipSpace() == '"' && s.scalar() && s.accept(':') && value(s.name()) })
}

func (s *scanner) list(begin, end byte, member func() bool) bool {
	if !s.accept(begin) {
		return false
	}
	for more := s.skipSpace() != end; more; more = s.accept(',') {
		if !member() {
			return false
		}
	}
	return s.accept(end)
}

// members reads the rest of an array or an object that is not empty.
func (s *scanner) members(p *path, depth int, end byte) bool {
	for more := true; more; more = s.accept(',') {
		name, next := each, p
		if end == '}' {
			if s.skipSpace() != '"' || !s.scalar() || !s.accept(':') {
				return false
			}
			name = s.name()
		}
		if depth < depthMax {
			next = s.enter(p, name)
		}
		if !s.value(next, depth+1) {
			return false
		}
	}
	return s.accept(end)
}

func (s *scanner) scalar() bool {
	s.text = s.text[:0]
	if s.hash.Reset(); s.next == '"' {
		return s.quoted()
	}
	number := s.next == '-' || s.next >= '0' && s.next <= '9'
	for b := s.next; b >= '0' && b <= '9' || b >= 'a' && b <= 'z' || b == '-' || b == '+' || b == '.' || b == 'E'; b = s.next {
		s.take()
	}
	return number || string(s.text) == "true" || string(s.text) == "false" || string(s.text) == "null"
}

func (s *scanner) quoted() bool {
	for s.take(); s.next >= ' '; s.take() {
		switch s.next {
		case '\\':
			s.take()
		case '"':
			s.take()
			return true
		}
	}
	return false
}

func (s *scanner) take() {
	if len(s.text) < 2*nameBytesMax { // a key that is cut is too long for a name
		s.text = append(s.text, s.next)
	}
	_ = s.hash.WriteByte(s.next) // it never fails
	s.advance()
}
