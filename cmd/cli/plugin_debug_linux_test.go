package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/term"
)

func TestDebuggerLeavesTheTerminalAsItWas(t *testing.T) {
	t.Parallel()
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	defer terminal.Close()
	modes := func() term.State {
		state, err := term.GetState(int(terminal.Fd()))
		if err != nil {
			t.Fatal(err)
		}
		return *state
	}
	before, dir := modes(), tempHere(t)
	cmd := exec.Command(binary, "dev", "--any-ports", "--debug", "--plugin", executable(t, filepath.Join(dir, "raw"), "stty raw -echo"))
	cmd.Stdin, cmd.Env = terminal, append(os.Environ(), "TMPDIR="+dir)
	if code := startCommand(t, cmd).wait(t); code != 0 || modes() != before {
		t.Errorf("exit code %d; the terminal was %v, and is %v", code, before, modes())
	}
}
