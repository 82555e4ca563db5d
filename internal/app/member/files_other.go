//go:build !unix

package member

// openFiles reports no limit, because this system has none.
func openFiles() (open, limit int) { return 0, 0 }
