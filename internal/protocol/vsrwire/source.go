package vsrwire

import (
	"bytes"
	"io"
)

const (
	sourceSize = 64 << 10
	readAhead  = 16 << 10 // size of a TLS record; larger reads of a body bypass the buffer
)

// source buffers reads, so that small frames need few system calls. Its own methods read only a
// little ahead, because the buffered part of a large body has to be copied.
type source struct {
	r          io.Reader
	buf        []byte
	start, end int // the unread bytes in buf
	err        error
}

// peek returns the next n bytes without consuming them. The bytes are valid until the
// next call of any method. n must not exceed sourceSize.
func (s *source) peek(n int) ([]byte, error) {
	if s.start == s.end || s.start+n > len(s.buf) {
		s.end = copy(s.buf, s.buf[s.start:s.end])
		s.start = 0
	}
	for idle := 0; s.end-s.start < n; {
		if s.err != nil {
			return nil, s.err
		}
		m, err := s.r.Read(s.buf[s.end:min(len(s.buf), max(s.start+n, s.end+readAhead))])
		s.end += m
		s.err = err
		if idle++; m > 0 {
			idle = 0
		} else if idle == 100 && err == nil {
			s.err = io.ErrNoProgress
		}
	}
	return s.buf[s.start : s.start+n : s.start+n], nil
}

// take returns and consumes the next n bytes. If n is larger than the buffer, take
// allocates memory for the bytes.
func (s *source) take(n int) ([]byte, error) {
	if n > len(s.buf) {
		return s.takeCopy(n)
	}
	b, err := s.peek(n)
	s.start += len(b)
	return b, err
}

// takeCopy is like take, but the bytes always have memory of their own.
func (s *source) takeCopy(n int) ([]byte, error) {
	if n > s.end-s.start {
		b := make([]byte, n)
		return b, s.fill(b)
	}
	b := bytes.Clone(s.buf[s.start:][:n]) // unlike make, this does not write zeros first
	s.start += n
	return b[:n:n], nil
}

// fill reads exactly len(p) bytes.
func (s *source) fill(p []byte) error {
	for len(p) > 0 {
		if s.start < s.end {
			n := copy(p, s.buf[s.start:s.end])
			s.start += n
			p = p[n:]
			continue
		}
		if len(p) >= readAhead && s.err == nil {
			_, err := io.ReadFull(s.r, p)
			return err
		}
		if _, err := s.peek(1); err != nil {
			return err
		}
	}
	return nil
}

func (s *source) skip(n int64) error {
	for n > 0 {
		if _, err := s.peek(1); err != nil {
			return err
		}
		m := min(n, int64(s.end-s.start))
		s.start += int(m)
		n -= m
	}
	return nil
}
