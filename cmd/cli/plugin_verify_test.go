package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
)

// verifyPlanted runs 'plugin verify' on a machine of package planted. The plugin's program
// is this test binary, which serves that machine.
func verifyPlanted(t *testing.T, name string, args ...string) (code int, out string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	line := append([]string{"plugin", "verify", self, "--check", "deterministic"}, args...)
	for _, v := range served.Env(name) {
		line = append(line, "--env", v)
	}
	var stdout, stderr bytes.Buffer
	code = run(line, stdio{out: &stdout, err: &stderr})
	if stderr.Len() > 0 {
		t.Errorf("on standard error: %s", &stderr)
	}
	return code, stdout.String()
}

// The commands that cause a failure are saved in a file. With that file, 'plugin verify'
// finds the failure again.
func TestPluginVerifySavesTheFailingCommands_extended(t *testing.T) {
	dir := t.TempDir()
	code, out := verifyPlanted(t, "clock", "--n", "200", "--save", dir)
	if code != exitRefused || !strings.Contains(out, "FAILED  deterministic") || !strings.Contains(out, "NOT fit") {
		t.Fatalf("exit %d:\n%s", code, out)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.deterministic.txt"))
	if err != nil || len(files) != 1 || !strings.Contains(out, "--corpus "+files[0]) {
		t.Fatalf("%v, %v:\n%s", files, err, out)
	}
	again := []string{"--n", "1", "--corpus", files[0], "--save", dir}
	if code, out := verifyPlanted(t, "clock", again...); code != exitRefused || !strings.Contains(out, "stamp") {
		t.Errorf("exit %d:\n%s", code, out)
	}
	if code, out := verifyPlanted(t, planted.Sound, again...); code != exitDone || !strings.Contains(out, "Passed") {
		t.Errorf("without the fault: exit %d:\n%s", code, out)
	}
}
