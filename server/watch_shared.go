package server

import (
	"bytes"
	"hash/crc32"
	"sync/atomic"
	"weak"
)

// sharedBytesMin is the length from which an answer is worth looking up.
const sharedBytesMin = 2 * watchPageBytes

// sharedAnswers lets watches that have got equal answers hold one copy while their clients do not read. It
// keeps no answer alive. Two answers that meet in a slot are only shared less.
type sharedAnswers struct {
	// There is no lock, because each watch that waited for it would hold a copy.
	slots [1024]atomic.Pointer[weak.Pointer[[]byte]]
}

// share returns an equal answer, which must not be changed. Others find it as long as the pointer is held.
func (s *sharedAnswers) share(answer []byte) *[]byte {
	slot := &s.slots[crc32.ChecksumIEEE(answer)%uint32(len(s.slots))]
	for {
		before := slot.Load()
		if before != nil {
			if held := before.Value(); held != nil && bytes.Equal(*held, answer) {
				return held
			}
		}
		if own := weak.Make(&answer); slot.CompareAndSwap(before, &own) {
			return &answer
		}
	}
}
