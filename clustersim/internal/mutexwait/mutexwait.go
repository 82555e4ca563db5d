// Package mutexwait lets time pass in a testing/synctest bubble while a goroutine waits for a
// mutex.
//
// A bubble's clock stands still during such a wait, because the holder might be outside the
// bubble. So a simulated disk could never be slow for code that syncs a file under a lock, which
// is correct and common, in other people's engines too. The process of a simulated run has nothing
// outside its bubble. There this package sets three entries in the runtime's table of the waits
// that count as idle. It changes nothing else, and works with or without the overlay of package replay.
//
// The table is not public. Only a program that is built with [BuildFlags] refers to it, so if a
// release of Go changes the table, only simulated runs fail.
package mutexwait

// BuildFlags returns the flags of the go command that [Allow] needs.
func BuildFlags() []string {
	return []string{"-tags=diarchy_simulation", "-ldflags=-s -w -checklinkname=0"}
}
