package cli

import (
	"os"
	"path/filepath"
	"testing"
)

// The version is part of the build, which must not depend on the project's directory.
func TestVersionInGoUnderAPathWithBrackets(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "orders [2]")
	if err := os.MkdirAll(filepath.Join(dir, "machine"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "machine", "machine.go"), []byte(`fsm.Opened{Version: "7"}`), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := versionInGo(dir); got != "7" {
		t.Errorf("the version is %q, want 7", got)
	}
}
