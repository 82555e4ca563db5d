package frames

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/wrapperspb"
)

// loop is a connection that returns what was written to it.
type loop struct{ bytes.Buffer }

func TestPipe(t *testing.T) {
	conn := &loop{}
	p := New(conn, 2*sharedBytes)
	texts := []string{"", "a", strings.Repeat("k", keptBytes), strings.Repeat("b", bufferBytes), strings.Repeat("c", sharedBytes+1), "d"}
	for _, text := range texts {
		if err := p.Send(wrapperspb.String(text)); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.SendLast(wrapperspb.UInt64(7)); err != nil {
		t.Fatal(err)
	}
	var received []*wrapperspb.StringValue
	failure := &wrapperspb.UInt64Value{}
	for range texts {
		m := &wrapperspb.StringValue{}
		if err := p.Receive(m, failure); err != nil {
			t.Fatal(err)
		}
		received = append(received, m)
	}
	for i, m := range received { // after all were received, because Receive reuses its memory
		if m.Value != texts[i] {
			t.Errorf("message %d has %d bytes, want %d", i, len(m.Value), len(texts[i]))
		}
	}
	if err := p.Receive(&wrapperspb.StringValue{}, failure); !errors.Is(err, ErrLast) || failure.Value != 7 {
		t.Errorf("%v, %v", err, failure)
	}
	if err := p.Receive(&wrapperspb.StringValue{}, failure); err != io.EOF { //nolint:errorlint // callers may compare
		t.Error(err)
	}
}

func TestPipeRefusesWhatItCannotRead(t *testing.T) {
	const limit = 100 + sharedBytes
	for in, want := range map[string]error{
		"\x01":                     io.ErrUnexpectedEOF,
		"\x02\x00\x00\x00\x0a":     io.ErrUnexpectedEOF,
		"\x02\x00\x00\x00":         io.ErrUnexpectedEOF,
		"\x01\x00\x00\x00\x0a":     ErrInvalid,
		"\x65\x00\x10\x00":         ErrTooLong,
		"\x64\x00\x10\x00abc":      io.ErrUnexpectedEOF,
		"\xff\xff\xff\xff":         ErrTooLong,
		"\x01\x00\x00\x80\x0arest": ErrInvalid,
	} {
		conn := &loop{}
		conn.WriteString(in)
		if err := New(conn, limit).Receive(&wrapperspb.StringValue{}, &wrapperspb.StringValue{}); !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", in, err, want)
		}
	}
}

// A pipe keeps little memory after a long message, while it waits for the next one.
func TestIdlePipesKeepLittleMemory(t *testing.T) {
	const pipes = 50
	long := wrapperspb.String(strings.Repeat("x", sharedBytes-100))
	var idle []*Pipe
	before := heap()
	for range pipes {
		p := New(&loop{}, sharedBytes)
		if err := errors.Join(p.Send(long), p.Receive(&wrapperspb.StringValue{}, nil)); err != nil {
			t.Fatal(err)
		}
		p.conn.(*loop).Buffer = bytes.Buffer{} // the memory of this fake connection must not count
		idle = append(idle, p)
	}
	if kept := (heap() - before) / pipes; kept > 2*bufferBytes {
		t.Errorf("an idle pipe keeps %d bytes", kept)
	}
	runtime.KeepAlive(idle)
}

// heap returns the size of all objects that are in use.
func heap() int64 {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its objects for two collections
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
