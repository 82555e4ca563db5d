//go:build unix

package shebang

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestHeaderStartsTheInterpreter(t *testing.T) {
	for _, name := range []string{"plain", "My Projects", `Ann's "$HOME"`, "no\u00a0break", strings.Repeat("long", 60)} {
		dir := filepath.Join(t.TempDir(), name)
		c, program := Command{Interpreter: filepath.Join(dir, "echo"), Args: []string{"--flag"}}, filepath.Join(dir, "program")
		header, err := c.Header()
		for _, err := range []error{err, os.Mkdir(dir, 0o700), os.Symlink("/bin/echo", c.Interpreter), os.WriteFile(program, []byte(header+"PK\x03\x04\x00("), 0o700)} {
			if err != nil {
				t.Fatal(err)
			}
		}
		if out, err := exec.Command(program, "a  b").CombinedOutput(); err != nil || string(out) != "--flag "+program+" a  b\n" {
			t.Errorf("%s: %v: %s", name, err, out)
		}
		if got := Of(program); got.Interpreter != c.Interpreter || !slices.Equal(got.Args, c.Args) {
			t.Errorf("%s was read as %+v", name, got)
		}
	}
}

func TestWhatIsNoInterpreter(t *testing.T) {
	for _, path := range []string{"python3", "/bin/py\nthon", "/bin/no\u2028de"} {
		if header, err := (Command{Interpreter: path}).Header(); err == nil {
			t.Errorf("%q gave %q", path, header)
		}
	}
	for _, head := range []string{"", "#!", "#! \n/bin/sh", "\x7fELF"} {
		if got := parse(head); got.Interpreter != "" {
			t.Errorf("%q gave %+v", head, got)
		}
	}
}
