package survey

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/service"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

func TestDescriptorsAreCountedAgainOnlyWhenDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c fileCount
		open, table := 1000, new(supervisor.Table)
		want := func(when string, used int) {
			t.Helper()
			if got := c.get(func() (int, int) { open++; return open, 4096 }, table); got != (service.OpenFiles{Used: used, Limit: 4096}) {
				t.Errorf("%s: got %+v, want %d in use", when, got, used)
			}
		}
		want("at first", 1001)
		time.Sleep(time.Second)
		want("within a millisecond for each descriptor", 1001)
		time.Sleep(time.Second)
		want("later", 1002)
		table = new(supervisor.Table)
		want("with other replicas", 1003)
	})
}
