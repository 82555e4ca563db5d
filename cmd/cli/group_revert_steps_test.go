package cli

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// unloaded refuses queries like a group that awaits its restore.
type unloaded struct {
	service.Service
	selects *atomic.Int64
}

func (u unloaded) Select(context.Context, string, service.SelectQuery) (service.Selection, error) {
	u.selects.Add(1)
	return service.Selection{}, engine.ErrBusy
}

// A client retries such a query until its deadline, and the restore would wait for that.
func TestRestoreDoesNotQueryAGroupWithoutCommands(t *testing.T) {
	backup := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(backup, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		var selects atomic.Int64
		withServedTarget(t, unloaded{servertest.New(t, 1).Node(0), &selects}, func(node *target) {
			if warning := stepsRunAgain(t.Context(), node, servertest.GroupName, backup); warning != "" || selects.Load() != 0 {
				t.Errorf("%d queries, and the warning %q", selects.Load(), warning)
			}
		})
	})
}
