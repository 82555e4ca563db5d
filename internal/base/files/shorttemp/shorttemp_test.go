//go:build unix

package shorttemp

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestTMPDIRIsUsedUnlessItIsTooLong(t *testing.T) {
	for tmpdir, want := range map[string]string{
		"/mnt/scratch/": "/mnt/scratch",
		"/var/folders/zz/" + strings.Repeat("x", 30) + "/T/": "/tmp",
	} {
		t.Setenv("TMPDIR", tmpdir)
		if got := Parents("diarchy-dev-")[0]; got != want {
			t.Errorf("with TMPDIR=%s it prefers %s, expected %s", tmpdir, got, want)
		}
	}
}

func TestAMissingParentIsSkipped(t *testing.T) {
	present := t.TempDir()
	missing := filepath.Join(present, "missing")
	if dir, err := mkdirIn([]string{missing, present}, "x"); err != nil || filepath.Dir(dir) != present {
		t.Errorf("%q, %v", dir, err)
	}
	if _, err := mkdirIn([]string{missing}, "x"); err == nil || !strings.Contains(err.Error(), "set TMPDIR") {
		t.Errorf("without any parent: %v", err)
	}
}
