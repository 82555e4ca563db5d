package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// newTerminal returns the two ends of a terminal.
func newTerminal(t *testing.T) (keyboard, terminal *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { _ = keyboard.Close() })
	n, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = terminal.Close() })
	return keyboard, terminal
}

func TestPassphraseIsAskedForAndCtrlCEndsThat(t *testing.T) {
	t.Parallel()
	addr, key := devNode(t), filepath.Join(tempHere(t), "key")
	keygen(t, key, "a passphrase")
	for typed, want := range map[string]string{"a passphrase\n": "does not allow the key", "another\n": "password incorrect", "\x03": "no passphrase was given"} {
		keyboard, terminal := newTerminal(t)
		echoes := func() bool {
			state, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
			return err == nil && state.Lflag&unix.ECHO != 0
		}
		cmd := exec.Command(binary, "deploy", write(t, key+".program", fakeProgram), "--name", "orders", "--group", "orders", "--key", key, "--addr", addr)
		cmd.Stdin, cmd.SysProcAttr = terminal, &unix.SysProcAttr{Setsid: true, Setctty: true}
		d := startCommand(t, cmd)
		d.await(t, "passphrase of")
		eventually.True(t, "the echo is off", func() bool { return !echoes() })
		if _, err := keyboard.WriteString(typed); err != nil {
			t.Fatal(err)
		}
		if d.wait(t); !strings.Contains(d.output(), want) || !echoes() {
			t.Errorf("after %q, echo %t, expected true and %q in:\n%s", typed, echoes(), want, d.output())
		}
	}
}
