package cli

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// fullDisk fails each backup after a while, so that the timeout comes in the middle of an attempt.
type fullDisk struct{ service.Service }

func (fullDisk) Backup(context.Context, string, io.Writer) (service.SnapshotReport, error) {
	time.Sleep(3 * time.Second) // in the bubble
	return service.SnapshotReport{}, errors.New("no space left on device")
}

func TestBackupThatNeverBeginsNamesTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		withServedTarget(t, fullDisk{servertest.New(t, 1).Node(0)}, func(node *target) {
			node.timeout = 8 * time.Second
			_, err := clusterClient{node}.Backup(t.Context(), servertest.GroupName, io.Discard)
			if err == nil || !strings.Contains(err.Error(), "no space") || strings.Contains(err.Error(), "leader") {
				t.Errorf("got %v", err)
			}
		})
	})
}
