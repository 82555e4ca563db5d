package server

import (
	"bytes"
	"io"
	"runtime"
	"testing"
)

func TestLargeBodyLeavesLittleGarbage(t *testing.T) {
	const size = 8<<20 + 3
	body := bytes.Repeat([]byte("0123456789"), size/10+1)[:size]
	read := func(r io.Reader) (got []byte, allocated uint64, err error) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got, err = readAnnounced(r, size)
		runtime.ReadMemStats(&after)
		return got, after.TotalAlloc - before.TotalAlloc, err
	}
	if got, allocated, err := read(bytes.NewReader(body)); err != nil || !bytes.Equal(got, body) || allocated > size*3/2 {
		t.Errorf("%d bytes are read, and %d allocated: %v", len(got), allocated, err)
	}
	if _, allocated, err := read(bytes.NewReader(body[:100])); err == nil || allocated > size/4 {
		t.Errorf("for a body that does not arrive, %d bytes are allocated: %v", allocated, err)
	}
}
