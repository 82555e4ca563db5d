package offspring_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/offspring"
)

// probe is no signal: the kernel only checks that one could be sent.
const probe = syscall.Signal(0)

// family starts a shell in its own process group, and a child of the shell. Both end with the test.
func family(t *testing.T) (shell *exec.Cmd, grandchild int) {
	t.Helper()
	in, hold, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	shell = exec.Command("sh", "-c", "cat <&3 & echo $!; wait")
	shell.ExtraFiles, shell.SysProcAttr = []*os.File{in}, &syscall.SysProcAttr{Setpgid: true}
	out, err := shell.StdoutPipe()
	if err = errors.Join(err, shell.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = hold.Close(), shell.Wait() })
	if _, err := fmt.Fscan(out, &grandchild); err != nil {
		t.Fatal(err)
	}
	return shell, grandchild
}

func TestDescendantsGetSignals(t *testing.T) {
	shell, grandchild := family(t)
	if err := errors.Join(offspring.Signal(grandchild, probe), offspring.SignalGroup(shell.Process.Pid, probe)); err != nil {
		t.Error(err)
	}
	if err := offspring.Signal(shell.Process.Pid, os.Kill); err != nil {
		t.Fatal(err)
	}
	if err := shell.Wait(); fmt.Sprint(err) != "signal: killed" {
		t.Errorf("the shell has ended with %v", err)
	}
}

func TestStrangersAreRefused(t *testing.T) {
	shell, orphan := family(t)
	refused := func(what string, pid int) {
		t.Helper()
		if _, err := offspring.Find(pid); !errors.Is(err, offspring.ErrStranger) {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("the id of a failed call", 0)
	refused("all processes", -1)
	refused("a process group", -shell.Process.Pid)
	refused("this process", os.Getpid())

	held, err := offspring.Find(orphan)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = shell.Process.Kill(), shell.Wait()
	refused("a process that has ended", shell.Process.Pid)
	if err := offspring.SignalGroup(shell.Process.Pid, probe); !errors.Is(err, offspring.ErrStranger) {
		t.Errorf("a group without its leader: %v", err)
	}
	if err := offspring.Signal(orphan, probe); !errors.Is(err, offspring.ErrStranger) {
		t.Errorf("a process that does not descend from this one: %v", err)
	}
	if err := held.Signal(probe); err != nil {
		t.Errorf("a process that was found in time: %v", err)
	}
}
