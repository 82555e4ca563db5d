package cli

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// A container may contain nothing but the program: no /tmp, no /proc, no time zones, no list of users.
func TestAgentWithNothingButTheProgram(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can change a process's root directory")
	}
	root := tempHere(t)
	if err := os.Chmod(root, 0o755); err != nil { // not writable by the node's user
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", binary, filepath.Join(root, "diarchy")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	inside := func(args ...string) *started {
		cmd := exec.Command("/diarchy", args...)
		cmd.Env = []string{} // no TMPDIR
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Chroot: root, Credential: &syscall.Credential{Uid: 65532, Gid: 65532}}
		return startCommand(t, cmd)
	}
	p := inside("agent", "--dev")
	if code := p.wait(t); code != 1 {
		t.Errorf("without a directory to write: exit code %d", code)
	}
	p.await(t, "set TMPDIR to a directory")

	shm := filepath.Join(root, "dev", "shm") // every container has this directory
	if err := os.MkdirAll(shm, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(shm, 0o777); err != nil {
		t.Fatal(err)
	}
	backups := filepath.Join(root, "backups")
	if err := errors.Join(os.Mkdir(backups, 0o755), os.Chmod(backups, 0o777)); err != nil {
		t.Fatal(err)
	}
	p = inside("agent", "--dev", "--backup-to", "/backups", "--backup-schedule", "CRON_TZ=Europe/Berlin @every 1s")
	addr := p.await(t, `client +http://(\S+)`)[1]
	must(t, "ready", "--wait", "--addr", addr)
	must(t, "kv", "put", "a", "1", "--addr", addr)
	p.await(t, "backup saved")
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(t); code != 0 {
		t.Errorf("SIGTERM: exit code %d", code)
	}
	if left, err := os.ReadDir(shm); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
