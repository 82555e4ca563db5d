//go:build unix

package pluginsuite

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// These run 'plugin verify' without flags on each project that 'plugin new' writes. Other tests shorten it, and so cannot
// show a slow leak.

func TestGeneratedProjectIsFitInGo_long(t *testing.T)    { verifyGenerated(t, "go", "memory") }
func TestGeneratedSQLProjectIsFitInGo_long(t *testing.T) { verifyGenerated(t, "go", "sql") }

func TestGeneratedProjectIsFit_long_python(t *testing.T) {
	findPython(t)
	verifyGenerated(t, "python", "memory")
}

func TestGeneratedSQLProjectIsFit_long_python(t *testing.T) {
	findPython(t)
	verifyGenerated(t, "python", "sql")
}

func TestGeneratedProjectIsFit_long_typescript(t *testing.T) {
	findNode(t)
	verifyGenerated(t, "typescript", "memory")
}

func TestGeneratedSQLProjectIsFit_long_typescript(t *testing.T) {
	findNodeForSQL(t)
	verifyGenerated(t, "typescript", "sql")
}

func verifyGenerated(t *testing.T, lang, state string) {
	binary, project := filepath.Join(t.TempDir(), "diarchy"), filepath.Join(t.TempDir(), "orders")
	check(t, program.Diarchy(binary))
	run(t, ".", binary, "plugin", "new", "orders", "--lang", lang, "--state", state, "--dir", project)
	if lang == "typescript" {
		install(t, project)
	}
	out := run(t, project, binary, "plugin", "verify", ".")
	t.Log(out)
	if !strings.Contains(out, "Fit to be replicated") {
		t.Error("it has no verdict")
	}
}
