//go:build !linux

package limit

import "os"

const directFlag = 0

func datasync(f *os.File) error { return f.Sync() }
