package replica

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/cadence"
	"github.com/diarchy/diarchy/storage/memfs"
)

// expectWarning takes a part of the text, or "" for no warning. The function may change the replica's status.
func (b *bulkyRig) expectWarning(want string, change ...func(*service.ReplicaStatus)) {
	b.t.Helper()
	status, disk := b.g.Status(), b.g.a.launcher.Budget.Disk()
	for _, f := range change {
		f(&status)
	}
	b.disk.Hook(func(op memfs.Op) error {
		b.t.Errorf("the status has used the disk: %+v", op)
		return nil
	})
	defer b.disk.Hook(nil)
	if got := b.g.WhyNoReload(&status, disk); !strings.Contains(got, want) || want == "" && got != "" {
		b.t.Errorf("the warning is %q, want %q", got, want)
	}
}

func TestWarningOfAnotherBuildsFiles(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		b.engine.FailSnapshots(errors.New("not now"))
		b.close()
		b.version = "2"
		b.open()
		time.Sleep(2 * measureFilesAfter)
		b.expectWarning("")
		time.Sleep(settlesWithin)
		b.expectWarning("another build")
		b.expectWarning("", func(s *service.ReplicaStatus) { s.SnapshotProgress = 0 })
		b.expectWarning("", func(s *service.ReplicaStatus) { s.Machine.Trial = new(service.TrialStatus) })
		b.expectWarning("", func(s *service.ReplicaStatus) { s.Machine.Upgrade = new(service.UpgradeStatus) })
		b.disk.Space(2 * bulkyBytes)
		b.expectWarning("")
		b.disk.Space(bulkyBytes / 2)
		b.engine.FailSnapshots(nil)
		b.snapshot()
		b.expectWarning("")
	})
}

func TestWarningOfASnapshotThatWasFoundUnreadable(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		time.Sleep(2 * settlesWithin)
		b.expectWarning("")
		b.damageSnapshot()
		_, _, _ = b.g.StageRestore(t.Context(), bytes.NewReader(b.backup.Bytes()))
		b.expectWarning("snapshot cannot be read")
		b.say(0)
		b.snapshot()
		b.expectWarning("")
	})
}

func TestWarningOfAStateThatExceedsItsPlace(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		time.Sleep(2 * settlesWithin)
		b.g.a.newestSnapshot.Store(&cadence.Snapshot{At: b.g.Status().Snapshot, Bytes: 2 * bulkyBytes})
		b.expectWarning("even in place")
	})
}

func TestNoWarningJustAfterADeploy(t *testing.T) {
	onHalfFullDisk(t, func(t *testing.T, b *bulkyRig) {
		time.Sleep(2 * settlesWithin)
		b.disk.Space(4 * bulkyBytes)
		b.must(b.upgradeTo("2"))
		time.Sleep(2 * measureFilesAfter)
		b.disk.Space(bulkyBytes / 2)
		b.g.a.newestSnapshot.Store(&cadence.Snapshot{At: b.g.Status().Snapshot, Bytes: 2 * bulkyBytes})
		b.expectWarning("")
		time.Sleep(settlesWithin)
		b.expectWarning("even in place")
	})
}
