//go:build !linux && !darwin

package cli

import "io"

// readKeys returns nil: on this system, only the page's button starts afresh.
func readKeys(io.Reader) (restore func()) { return nil }
