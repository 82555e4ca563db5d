//go:build unix

package pluginsuite

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

const reservations = "../../examples/python-reservations"

func TestReservations_python(t *testing.T) {
	t.Parallel()
	run(t, reservations, "PYTHONPATH=../../sdks/python/src", findPython(t), "-m", "unittest")

	source := readFile(t, reservations+"/machine.py") + readFile(t, reservations+"/test_machine.py")
	for _, block := range strings.Split(readFile(t, "../../docs/developing/sql.md"), "```python\n")[1:] {
		if code, _, _ := strings.Cut(block, "```"); !strings.Contains(source, code) {
			t.Errorf("the example lacks these lines of the manual:\n%s", code)
		}
	}
}

func TestReservationsAreFit_long_python(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	if out := run(t, ".", binary, "plugin", "verify", inPython.packed(t, reservations), "--n", "1000"); !strings.Contains(out, "Fit to be replicated") {
		t.Error(out)
	}
}
