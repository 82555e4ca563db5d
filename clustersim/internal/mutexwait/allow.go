//go:build diarchy_simulation

package mutexwait

import (
	"slices"
	"unsafe"
)

// These are the first elements of two arrays. Both have one element for each reason to wait.
var (
	//go:linkname firstName runtime.waitReasonStrings
	firstName string
	//go:linkname firstIdle runtime.isIdleInSynctest
	firstIdle bool
)

// Built says whether this program was built with [BuildFlags].
const Built = true

// reasons is less than the length of those arrays.
const reasons = 32

// Allow must be called before the bubble begins. It returns false if the table is not as expected.
func Allow() bool {
	names, idle := unsafe.Slice(&firstName, reasons), unsafe.Slice(&firstIdle, reasons)
	for _, wait := range []string{"sync.Mutex.Lock", "sync.RWMutex.Lock", "sync.RWMutex.RLock"} {
		i := slices.Index(names, wait)
		if i < 0 {
			return false
		}
		idle[i] = true
	}
	return true
}
