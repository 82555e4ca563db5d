package storage

import (
	"math/bits"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// directBytesMax is the size of the largest aligned buffer. It is also the size of a huge page on most
// systems.
const directBytesMax = 2 << 20

// aligned is a buffer for direct I/O. It begins at a multiple of the block size, and its length is the
// block size times a power of two. All files share these buffers.
type aligned struct {
	bytes   []byte
	release func() // gives the buffer back
}

// takeAligned returns a buffer of at least n bytes, or of directBytesMax if n is larger.
func takeAligned(n int) *aligned {
	if n > hugeFrom {
		if a := takeHuge(); a != nil {
			return a
		}
	}
	class := bits.Len(uint(min(max(n, 1), directBytesMax)-1) / block)
	pool := &alignedPools[class]
	if a, ok := pool.Get().(*aligned); ok {
		return a
	}
	size := block << class
	a := &aligned{bytes: alignedPart(make([]byte, size+block), size, block)}
	a.release = func() { pool.Put(a) }
	return a
}

// alignedPools has a pool for each length. The garbage collector frees buffers that are not in use.
var alignedPools = make([]sync.Pool, bits.Len(directBytesMax/block))

// alignedPart returns n bytes of b that begin at a multiple of the alignment.
func alignedPart(b []byte, n int, alignment uintptr) []byte {
	return b[-uintptr(unsafe.Pointer(&b[0]))%alignment:][:n:n]
}

// The kernel passes a buffer to the disk as a list of its physically contiguous pieces. An ordinary buffer
// may have a piece for every 4 KiB, and each piece costs time. A buffer in a huge page is one piece.
//
// The kernel may have to move other memory to make a huge page. So these buffers are few, and each is kept
// from its first use until the process ends. They are outside of the Go heap, so GOMEMLIMIT does not count them.
var hugeBuffers [4]struct {
	inUse sync.Mutex
	aligned
}

// hugeFrom is the length above which a huge page is worth its memory.
const hugeFrom = 64 << 10

// takeHuge returns the first free buffer in a huge page, or nil if there is none.
func takeHuge() *aligned {
	for i := range hugeBuffers {
		h := &hugeBuffers[i]
		if !h.inUse.TryLock() {
			continue
		}
		if h.bytes == nil {
			// The bytes outside of the aligned part are never touched, so they need no memory.
			b, err := unix.Mmap(-1, 0, 2*directBytesMax, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
			if err != nil {
				h.inUse.Unlock()
				return nil
			}
			h.aligned = aligned{alignedPart(b, directBytesMax, directBytesMax), h.inUse.Unlock}
			_ = unix.Madvise(h.bytes, unix.MADV_HUGEPAGE) // without huge pages, the buffer is as good as any other
		}
		return &h.aligned
	}
	return nil
}
