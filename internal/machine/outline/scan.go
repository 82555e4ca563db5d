package outline

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"unicode/utf8"
)

// A scanner reads the tokens of JSON. Those of encoding/json would hold each string whole. After an error
// it is at the end of its input, so every loop ends.
type scanner struct {
	ctx  context.Context
	in   io.Reader
	buf  []byte
	rest []byte // of buf
	err  error  // io.EOF at the end
}

func newScanner(ctx context.Context, r *io.SectionReader) scanner {
	return scanner{ctx: ctx, in: io.NewSectionReader(r, 0, r.Size()), buf: make([]byte, 64<<10)}
}

// ahead returns the next n bytes, or fewer at the end.
func (s *scanner) ahead(n int) []byte {
	for len(s.rest) < n && s.err == nil {
		have := copy(s.buf, s.rest)
		got, err := s.in.Read(s.buf[have:])
		if s.rest, s.err = s.buf[:have+got], err; s.ctx.Err() != nil {
			s.fail(s.ctx.Err())
		}
	}
	return s.rest[:min(n, len(s.rest))]
}

func (s *scanner) fail(err error) {
	if s.rest = nil; s.err == nil || s.err == io.EOF {
		s.err = err
	}
}

func (s *scanner) failure() error {
	if s.err == io.EOF {
		return nil
	}
	return s.err
}

// peek returns the next byte that is not a space, or 0 at the end.
func (s *scanner) peek() byte {
	for len(s.rest) > 0 || len(s.ahead(1)) > 0 {
		switch b := s.rest[0]; b {
		case 0:
			s.fail(ErrFormat)
		case ' ', '\n', '\t', '\r':
			s.rest = s.rest[1:]
		default:
			return b
		}
	}
	return 0
}

func (s *scanner) accept(b byte) bool {
	if s.peek() != b {
		return false
	}
	s.rest = s.rest[1:]
	return true
}

func (s *scanner) expect(b byte) {
	if !s.accept(b) {
		s.fail(ErrFormat)
	}
}

// skip passes one value. It does not recurse, and so only counts the brackets.
func (s *scanner) skip() {
	for depth := 0; ; {
		switch b := s.peek(); {
		case b == '"':
			s.text(0, 0)
		case b == '{' || b == '[':
			s.rest, depth = s.rest[1:], depth+1
		case depth > 0 && (b == '}' || b == ']'):
			s.rest, depth = s.rest[1:], depth-1
		case depth > 0 && b != 0:
			s.rest = s.rest[1:]
		default:
			s.word()
			depth = 0
		}
		if depth == 0 {
			return
		}
	}
}

// word returns the beginning of a number, or of a word such as true or NaN.
func (s *scanner) word() (w []byte) {
	for s.peek(); len(s.ahead(1)) > 0; s.rest = s.rest[1:] {
		b := s.rest[0]
		if letter := b | 0x20; (b < '0' || b > '9') && (letter < 'a' || letter > 'z') && b != '-' && b != '+' && b != '.' {
			break
		}
		if len(w) <= wordBytesMax {
			w = append(w, b)
		}
	}
	if w == nil {
		s.fail(ErrFormat)
	}
	return w
}

const wordBytesMax = 400

// text reads a string. It returns up to "limit" characters after the first "from", and the number of all.
func (s *scanner) text(from, limit int64) (_ string, size int64) {
	var kept []byte
	for s.expect('"'); ; size++ {
		n := s.charBytes()
		if n == 0 {
			break
		}
		if size >= from && size-from < limit {
			kept = append(kept, s.rest[:n]...)
		}
		s.rest = s.rest[n:]
	}
	s.expect('"')
	if bytes.IndexByte(kept, '\\') < 0 && utf8.Valid(kept) {
		return string(kept), size
	}
	var unquoted string
	if json.Unmarshal([]byte(`"`+string(kept)+`"`), &unquoted) != nil {
		s.fail(ErrFormat)
	}
	return unquoted, size
}

// charBytes returns the length of the next character of a string, or 0 at its end.
func (s *scanner) charBytes() int {
	const pair = len(`\ud83d\ude00`)
	b := s.rest
	if len(b) < pair {
		b = s.ahead(pair)
	}
	switch {
	case len(b) == 0 || b[0] == '"':
		return 0
	case b[0] >= utf8.RuneSelf:
		_, n := utf8.DecodeRune(b)
		return n
	case b[0] != '\\':
		return 1
	case len(b) >= pair && b[1] == 'u' && b[2]|0x20 == 'd' && b[3] >= '8' && b[3]|0x20 <= 'b' && b[6] == '\\' && b[7] == 'u':
		return pair
	case len(b) > 1 && b[1] == 'u':
		return min(len(b), pair/2)
	}
	return min(len(b), 2)
}
