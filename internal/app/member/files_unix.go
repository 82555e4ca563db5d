//go:build unix

package member

import (
	"errors"
	"math"
	"os"
	"syscall"
)

// openFiles is the function for framework.NodeConfig.OpenFiles.
func openFiles() (open, limit int) {
	var r syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r) != nil {
		return 0, 0
	}
	limit = int(min(r.Cur, math.MaxInt32))
	dir, err := os.Open("/dev/fd")
	if errors.Is(err, syscall.EMFILE) {
		return limit, limit
	}
	if err != nil {
		return 0, 0
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if err != nil {
		return 0, 0
	}
	return len(names), limit
}
