//go:build unix

package pluginsuite

import (
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

var sqlInGo = sqlLanguage{
	name:  "go",
	probe: func(t testing.TB) string { return builtInGo(t, "../../fsm/sqlite/internal/probe") },
	test:  func(t testing.TB, project string) string { return run(t, project, "go", "test", "./...") },
}

func TestSQLInGo_extended(t *testing.T)       { sqlInGo.suite(t) }
func TestNewSQLProjectInGo_long(t *testing.T) { sqlInGo.newProject(t) }
func TestSQLAmongKillsInGo_long(t *testing.T) { sqlInGo.soak(t) }

func builtInGo(t testing.TB, dir string) string {
	check(t, program.NoteSources())
	path := filepath.Join(t.TempDir(), "plugin")
	run(t, dir, "go", "build", program.Flags, "-o", path, ".")
	return path
}
