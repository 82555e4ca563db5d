package diskspace_test

import (
	"path/filepath"
	"runtime"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/diskspace"
)

func TestOf(t *testing.T) {
	dir := t.TempDir()
	free, size, ok := diskspace.Of(dir)
	if !ok && (runtime.GOOS == "linux" || runtime.GOOS == "darwin" || runtime.GOOS == "windows") {
		t.Fatal("the space of a temporary directory's disk is unknown")
	}
	if ok && (size == 0 || free > size) {
		t.Errorf("%d of %d bytes are free", free, size)
	}
	if _, _, ok := diskspace.Of(filepath.Join(dir, "missing")); ok {
		t.Error("a missing directory has disk space")
	}
}
