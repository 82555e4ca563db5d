package arch

//test:norace its tests only read source code

import (
	"fmt"
	"go/build"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
)

// TestMain skips the tests under the race detector. These tests only read source code:
// with the race detector they would take a minute, and could find no race.
func TestMain(m *testing.M) {
	if race.Enabled {
		fmt.Println("skipped under the race detector: make test runs this without it")
		return
	}
	// A test that is built with -trimpath does not know GOROOT. The tests in pure_test.go need
	// GOROOT, because they read the source of the standard library.
	if build.Default.GOROOT == "" {
		root, err := exec.Command("go", "env", "GOROOT").Output()
		if err != nil {
			fmt.Println("find GOROOT:", err)
			os.Exit(1)
		}
		build.Default.GOROOT = strings.TrimSpace(string(root))
	}
	os.Exit(m.Run())
}
