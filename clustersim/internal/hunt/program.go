package hunt

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/mutexwait"
	"github.com/diarchy/diarchy/internal/base/system/race"
)

// packageDir is where 'go test' starts a test program. A test may leave it later.
var packageDir, _ = os.Getwd()

// built is the workers' program, for all tests of this process.
var built struct {
	sync.Mutex
	file *os.File // has no name any more
}

// program returns the path of this test program as the workers need it: with
// mutexwait.BuildFlags, and without the race detector.
func program(t *testing.T) (string, error) {
	if mutexwait.Built && !race.Enabled {
		return os.Executable()
	}
	built.Lock()
	defer built.Unlock()
	if built.file != nil {
		return openPath(built.file), nil
	}
	dir, err := os.MkdirTemp(os.Getenv("GOTMPDIR"), "clustersim-") // programs can run from there
	if err != nil {
		return "", err
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	path := filepath.Join(dir, "worker.exe")
	if err := build(path); err != nil {
		return "", err
	}
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(openPath(f)); err != nil { // not Linux: each test builds its own
		return path, f.Close()
	}
	built.file = f
	return openPath(f), os.RemoveAll(dir)
}

// openPath is Linux's name for an open file. The file needs no other, so nothing is left of it
// even if this process is killed.
func openPath(f *os.File) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), f.Fd()) }

func build(path string) error {
	args := []string{"test", "-c", "-vet=off", "-race=false", "-o", path}
	for _, flag := range mutexwait.BuildFlags() {
		if tags := ownTags(); strings.HasPrefix(flag, "-tags=") && tags != "" {
			flag += "," + tags
		}
		args = append(args, flag)
	}
	cmd := exec.Command("go", args...)
	cmd.Dir = packageDir
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("the simulator builds the tests in %s once more, so it needs the go command and their source, and no cgo: %w\n%s", cmd.Dir, err, out)
	}
	return nil
}

// ownTags returns the build tags of this program.
func ownTags() string {
	for _, s := range buildInfo().Settings {
		if s.Key == "-tags" {
			return s.Value
		}
	}
	return ""
}

func buildInfo() *debug.BuildInfo {
	info, _ := debug.ReadBuildInfo()
	return cmp.Or(info, &debug.BuildInfo{})
}
