// Package onethread makes a test program use one thread under the race detector. Every
// package with testing/synctest bubbles imports it, which a test in internal/testkit/arch
// checks.
//
// In Go 1.26 the timers of a bubble share one context of the race detector. If two threads
// run such timers at once, the detector itself crashes. The detector finds races by the
// order of events, so it needs no second thread. The flag -cpu of 'go test' undoes this
// protection.
package onethread

import (
	"runtime"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
)

func init() {
	if race.Enabled && testing.Testing() {
		runtime.GOMAXPROCS(1)
	}
}
