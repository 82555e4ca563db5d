package cli

import (
	"path/filepath"
	"testing"
)

// TestNoTemporaryDirectory: the container image has no directory for temporary files, so a
// backup with 'docker exec' must use the data directory.
func TestNoTemporaryDirectory(t *testing.T) {
	data := t.TempDir()
	for _, name := range []string{"TMPDIR", "TMP", "TEMP"} {
		t.Setenv(name, data)
	}
	t.Setenv("DIARCHY_DATA_DIR", "/data")
	if dir := workDir(); dir != "" {
		t.Errorf("temporary files are in %s", dir)
	}
	for _, name := range []string{"TMPDIR", "TMP", "TEMP"} {
		t.Setenv(name, filepath.Join(data, "missing"))
	}
	if dir := workDir(); dir != "/data" {
		t.Errorf("temporary files are in %q", dir)
	}
}
