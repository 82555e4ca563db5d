package onethread

import (
	"runtime"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
)

func TestOneThreadUnderTheRaceDetector(t *testing.T) {
	if n := runtime.GOMAXPROCS(0); race.Enabled && n != 1 {
		t.Errorf("%d threads", n)
	}
}
