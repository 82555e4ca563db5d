package promises

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// unapproved is a version with which we build nothing: see docs/reference/dependencies.md.
const unapproved = "github.com/hashicorp/raft v1.8.0"

func TestModulesUseApprovedVersions(t *testing.T) { isApproved(t, Root(t)) }

// isApproved checks all modules in a directory. go.sum also shows what other modules require.
func isApproved(t *testing.T, root string) {
	t.Helper()
	seen := 0
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == ".git" || d.Name() == "node_modules" || d.Name() == "bin"):
			return filepath.SkipDir
		case d.Name() != "go.mod" && d.Name() != "go.sum":
			return nil
		}
		seen++
		text, err := os.ReadFile(path)
		if strings.Contains(string(text), unapproved) {
			t.Errorf("%s has %s, which is not approved: see docs/reference/dependencies.md", path, unapproved)
		}
		return err
	})
	if err != nil || seen < 2 {
		t.Fatalf("%d files of modules were read in %s (%v)", seen, root, err)
	}
}
