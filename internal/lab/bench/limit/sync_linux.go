package limit

import (
	"os"
	"syscall"
)

// directFlag opens a file without the page cache.
const directFlag = syscall.O_DIRECT

// datasync syncs a file's data. Of the metadata, it syncs only what a later read of the data needs.
func datasync(f *os.File) error { return syscall.Fdatasync(int(f.Fd())) }
