package wire

import (
	"math/bits"
	"sync"
)

// buffers has the memory for the messages of Apply.
var buffers = new(bufferPool)

// The pool has a buffer size for each power of two from 2 KiB to 4 MiB. There is no smaller size,
// because gRPC never returns buffers of up to 1 KiB to their pool.
const (
	bufferBitsMin = 11
	bufferBitsMax = 22
)

// bufferPool implements mem.BufferPool. Unlike gRPC's pools, it does not clear a buffer that it hands out:
// that costs about as much as encoding a batch. So the caller must overwrite all the bytes that it asks for.
type bufferPool [bufferBitsMax - bufferBitsMin + 1]sync.Pool

// Get returns a buffer of n bytes, with any content.
func (p *bufferPool) Get(n int) *[]byte {
	size := max(bits.Len(uint(max(n, 1)-1)), bufferBitsMin)
	if size > bufferBitsMax {
		return new(make([]byte, n))
	}
	b, ok := p[size-bufferBitsMin].Get().(*[]byte)
	if !ok {
		b = new(make([]byte, 1<<size))
	}
	*b = (*b)[:n]
	return b
}

// Put keeps a buffer for a later Get, if the pool has its size.
func (p *bufferPool) Put(b *[]byte) {
	if size := bits.Len(uint(cap(*b))) - 1; size >= bufferBitsMin && size <= bufferBitsMax && cap(*b) == 1<<size {
		p[size-bufferBitsMin].Put(b)
	}
}
