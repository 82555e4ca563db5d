package promises

//test:norace its tests only read and compile, and the plugin runs in its own process

import (
	"fmt"
	"os"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
)

// TestMain skips these tests under the race detector, which would find nothing: they
// only read and compile, and the plugin runs in its own process.
func TestMain(m *testing.M) {
	if race.Enabled {
		fmt.Println("skipped under the race detector: make test runs this without it")
		return
	}
	os.Exit(m.Run())
}
