//go:build unix

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A plugin of several files must find them while it is verified, and on the nodes.
func TestComparedPluginHasItsFiles_extended(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "serve.sh"), "exec "+shellQuoted(binary)+" plugin-serve kv\n")
	program := write(t, filepath.Join(dir, "orders"), "#!/bin/sh\n. \"${0%/*}/serve.sh\"\n")
	if err := os.Chmod(program, 0o700); err != nil {
		t.Fatal(err)
	}
	c := start(t, []string{"TMPDIR=" + tempHere(t)}, "compare", "--machine", "plugin:"+program, "--plugin-files", "serve.sh,./serve.sh",
		"--engines", "vsr", "--nodes", "1", "--rate", "50", "--repeat", "1", "--duration", "200ms")
	if code := c.wait(t); code != 0 {
		t.Errorf("exit code %d:\n%s", code, c.output())
	}
}

func TestCompareOwnWorkload_long(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	program := write(t, filepath.Join(dir, "orders"), "#!/bin/sh\nexec "+shellQuoted(binary)+" plugin-serve kv\n")
	if err := os.Chmod(program, 0o700); err != nil {
		t.Fatal(err)
	}
	corpus := write(t, filepath.Join(dir, "corpus.txt"), "no command\r\nof this machine\r\n")
	c := start(t, []string{"TMPDIR=" + tempHere(t)}, "compare", "--machine", "plugin:"+program, "--corpus", corpus, "--reads", "60",
		"--fault", "overload", "--engines", "vsr", "--nodes", "1", "--clients", "4", "--repeat", "1", "--duration", "500ms")
	code := c.wait(t)
	text := strings.Join(strings.Fields(c.output()), " ")
	if code != 0 || strings.Contains(text, "is ignored") || !strings.Contains(text, "The state machine rejected") || !strings.Contains(text, "vsr serves") {
		t.Errorf("exit code %d:\n%s", code, c.output())
	}
}
