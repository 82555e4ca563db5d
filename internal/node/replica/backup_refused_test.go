package replica

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// noise is a snapshot of random bytes, which cannot be compressed.
type noise int64

func (n noise) WriteTo(w io.Writer) (int64, error) {
	return io.CopyN(w, rand.NewChaCha8([32]byte{1}), int64(n))
}

func (noise) Release() {}

// foreignArchive returns a valid backup whose machine has the given name. The backup's
// snapshot has the given size in bytes.
func foreignArchive(t *testing.T, machine string, size int64) []byte {
	t.Helper()
	var payload, archive bytes.Buffer
	w := statefile.PayloadWriter{Ctx: t.Context(), Machine: noise(size), Info: statefile.Info{Number: 1, MachineName: machine, Sessions: nil}}
	n, err := w.WriteTo(&payload)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(payload.Bytes())
	if err := statefile.WriteBackup(&archive, statefile.BackupInfo{SnapshotReport: service.SnapshotReport{Bytes: n}}, &payload, sum[:]); err != nil {
		t.Fatal(err)
	}
	return archive.Bytes()
}

func TestForeignBackupsAreRefused(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(10, service.Session{})
	valid := foreignArchive(t, "sum", 100)
	for want, archive := range map[string][]byte{
		`the backup is of machine "ledger", the group's machine is "sum"`: foreignArchive(t, "ledger", 100),
		"backup of format 9; this version reads format 1":                 bytes.Replace(valid, []byte(`"format": 1`), []byte(`"format": 9`), 1),
		"snapshot of format 9; this version reads format 7":               bytes.Replace(valid, []byte(snapshotMagic+"\x01"), []byte(snapshotMagic+"\x09"), 1),
		"not a backup": []byte(strings.Repeat("PK\x03\x04", 1000)),
	} {
		_, _, err := r.g.StageRestore(context.Background(), bytes.NewReader(archive))
		if !errors.Is(err, engine.ErrInvalid) || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), want) {
			t.Errorf("expected %q: %v", want, err)
		}
	}
	if got := r.sum(); got != 10 {
		t.Fatal(got)
	}
}

// smallDisk runs the calling test again in a child process, where a file system of 256
// KiB is mounted at the returned path. In the parent it returns "".
func smallDisk(t *testing.T) string {
	t.Helper()
	const name = "DIARCHY_TEST_SMALL_DISK"
	if dir := os.Getenv(name); dir != "" {
		return dir
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	mount := func(then string) *exec.Cmd {
		return exec.CommandContext(t.Context(), "unshare", "-rm", "sh", "-c", `mount -t tmpfs -o size=256k x "$1" && exec `+then, "sh", dir, self, "-test.run=^"+t.Name()+"$", "-test.timeout=60s")
	}
	if out, err := mount("true").CombinedOutput(); err != nil {
		t.Skipf("this test cannot mount a file system here: %v %s", err, out)
	}
	cmd := mount(`"$2" "$3" "$4"`)
	cmd.Env = append(os.Environ(), name+"="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return ""
}

func TestBackupLargerThanTheFreeSpace(t *testing.T) {
	dir := smallDisk(t)
	if dir == "" {
		return
	}
	r := newRig(t, func(r *rig) { r.cfg.Dir = dir })
	r.mustAdd(10, service.Session{})
	_, _, err := r.g.StageRestore(context.Background(), bytes.NewReader(foreignArchive(t, "sum", 1<<20)))
	if engine.HappenedOf(err) != engine.No || err == nil || !strings.Contains(err.Error(), "no space left on device; nothing was changed") {
		t.Errorf("%v", err)
	}
	if left, err := os.ReadDir(filepath.Join(dir, "staged")); err != nil || len(left) > 0 {
		t.Errorf("the partly staged backup still takes space: %v, %v", left, err)
	}
	r.mustAdd(1, service.Session{})
	if got := r.sum(); got != 11 {
		t.Fatal(got)
	}
}

// Noise does not get shorter, so its payload is longer than the state.
func TestReadBackupLimitsTheStateAndNotItsPayload(t *testing.T) {
	const size = 1000
	archive := foreignArchive(t, "", size)
	if _, state, err := ReadBackup(bytes.NewReader(archive), "", size); err != nil || len(state) != size {
		t.Errorf("at the limit: %d bytes, %v", len(state), err)
	}
	if _, _, err := ReadBackup(bytes.NewReader(archive), "", size-1); !errors.Is(err, engine.ErrTooLarge) {
		t.Errorf("over the limit: %v", err)
	}
}

func TestEveryTemporaryFileIsInTheBudget(t *testing.T) {
	archive := archiveOf(t, 3)
	from, hash := stagedElsewhere(t, archive)
	r := newRig(t, func(r *rig) {
		r.cfg.TempBudget = NewTempBudget(func() service.Room { return service.Room{Size: 1000, Free: 20, Reserve: 100} })
	})
	r.mustAdd(1, service.Session{})
	var sent bytes.Buffer
	download := func(f func(context.Context, io.Writer) (service.SnapshotReport, error)) error {
		_, err := f(t.Context(), &sent)
		return err
	}
	payload, err := from.OpenStaged(hash)
	r.must(err)
	defer payload.Close()
	_, _, restore := r.g.StageRestore(t.Context(), bytes.NewReader(archive))
	for what, err := range map[string]error{
		"backup": download(r.g.Backup), "stale backup": download(r.g.BackupHere), "state": download(r.g.GiveState), "export": download(r.g.Export),
		"restore": restore, "payload": r.g.StagePayload(t.Context(), hash, payload),
	} {
		if !errors.Is(err, engine.ErrNoRoom) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if sent.Len() > 0 || len(r.staged()) > 0 {
		t.Errorf("%d bytes were sent, and %v are left", sent.Len(), r.staged())
	}
	r.mustAdd(1, service.Session{})
}
