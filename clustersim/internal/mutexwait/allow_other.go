//go:build !diarchy_simulation

package mutexwait

// Allow returns false, because the program was built without [BuildFlags].
func Allow() bool { return false }
