//go:build !unix && !windows

package filelock

import "os"

// exclusive does nothing, because this system has no file locks. So it does not prevent
// two processes from using the same file.
func exclusive(*os.File) error { return nil }

func release(*os.File) error { return nil }
