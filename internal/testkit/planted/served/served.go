// Package served runs planted machines as plugins. The plugin's program is the test binary
// itself, which serves a machine instead of running tests if an environment variable is
// set.
package served

import (
	"os"

	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/plugins/sdk"
)

const nameKey = "PLANTED_MACHINE"

// IfAsked does nothing in a normal test process. In a process that was started as a plugin,
// it serves the machine and never returns. TestMain must call it first.
func IfAsked() {
	if name, ok := os.LookupEnv(nameKey); ok {
		sdk.Serve(planted.New(name))
	}
}

// Env returns the environment variables with which the test binary serves the named
// machine.
func Env(name string) []string {
	// GORACE turns off a pause of one second, which the race detector makes at each exit.
	return []string{nameKey + "=" + name, "GORACE=atexit_sleep_ms=0"}
}
