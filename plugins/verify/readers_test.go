//go:build unix

package verify

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/sdks/python"
)

const tellsItsUser = `import os
from diarchy.plugin import SqlMachine, query, serve

class M(SqlMachine):
    name = "m"
    migrations = ("create table t (x)",)

    @query
    def user(self) -> bytes:
        return os.environ.get("USER", "").encode()

serve(M)
`

// A reader starts at the first query, and so after the other machines of a check.
func TestReadersGetTheSurroundingsOfTheirMachine_python(t *testing.T) {
	interpreter, err := python.Interpreter(t.Context())
	if err != nil {
		t.Skip(err)
	}
	project := t.TempDir()
	must(t, os.WriteFile(filepath.Join(project, "machine.py"), []byte(tellsItsUser), 0o600))
	program, err := python.Pack(project, interpreter)
	must(t, err)
	spec := plugins.Spec{Name: "m", Path: filepath.Join(project, "m"), AllowUnpinned: true}
	must(t, os.WriteFile(spec.Path, program, 0o700))
	dir, err := shorttemp.Mkdir("ps")
	must(t, err)
	defer os.RemoveAll(dir)
	p, err := newProcesses(Options{Plugin: spec, RunDir: dir}, nil)
	must(t, err)
	defer p.close()
	p.aspects = []aspect{variables(environment, "one", "other", "USER")}
	machines := map[string]openedMachine{}
	for user, where := range map[string]place{"one": placeA, "other": placeB} {
		machines[user], err = p.startOpened(t.Context(), where)
		must(t, err)
		defer machines[user].Close()
	}
	for user, m := range machines {
		if got, err := m.Query(t.Context(), fsm.Query{Data: []byte(`{"user":{}}`)}); string(got) != user {
			t.Errorf("the reader of %q runs as %q: %v", user, got, err)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
