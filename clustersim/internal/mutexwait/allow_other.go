//go:build !diarchy_simulation

package mutexwait

// Built says whether this program was built with [BuildFlags].
const Built = false

// Allow returns false, because the program was built without [BuildFlags].
func Allow() bool { return false }
