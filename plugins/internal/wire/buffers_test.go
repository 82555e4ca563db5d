package wire

import "testing"

// Whatever was returned to the pool, a buffer has the wanted length and wastes at most half of its memory.
func TestBufferSizes(t *testing.T) {
	var pool bufferPool
	sizes := []int{0, 1}
	for size := bufferBitsMin - 1; size <= bufferBitsMax+1; size++ {
		sizes = append(sizes, 1<<size-1, 1<<size, 1<<size+1)
	}
	for range 2 {
		for _, n := range sizes {
			pool.Put(new(make([]byte, n)))
			b := pool.Get(n)
			if len(*b) != n || cap(*b) > max(2*n, 1<<bufferBitsMin) {
				t.Errorf("a buffer for %d bytes has the length %d and the capacity %d", n, len(*b), cap(*b))
			}
			pool.Put(b)
		}
	}
}
