package pluginsuite

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
)

// fromSource returns the program of a project with the given machine.
func (l language) fromSource(t testing.TB, source string) string {
	project := t.TempDir()
	check(t, os.WriteFile(filepath.Join(project, l.source), []byte(source), 0o600))
	return l.packed(t, project)
}

// Python keeps the context of decimal for each thread, and a node's commands do not run in the first.
func TestSettingsOfTheModuleHold_python(t *testing.T) {
	t.Parallel()
	m, _ := open(t, factory(t, inPython.fromSource(t, `
import contextvars, dataclasses, decimal
from diarchy.plugin import Machine, serve

decimal.getcontext().rounding = decimal.ROUND_HALF_UP
unit = contextvars.ContextVar("unit", default="")
unit.set(" EUR")

@dataclasses.dataclass
class Till(Machine):
    name = "till"

    def digest(self):
        return f"{round(decimal.Decimal('2.665'), 2)}{unit.get()}".encode()

    on_command = on_query = lambda self, _: self.digest()

serve(Till)
`)))
	command := apply(t, m, fsm.Batch{Time: 1, Entries: []fsm.Entry{{Index: 1, Time: 1}}})[0].Value
	query, err := m.Query(t.Context(), fsm.Query{})
	check(t, err)
	digest, err := m.Digest(t.Context())
	check(t, err)
	if want := "2.67 EUR"; string(command) != want || string(query) != want || string(digest) != want {
		t.Errorf("a command gives %q, a query %q and a digest %q; want %q", command, query, digest, want)
	}
}

func TestHeapOutlastsTheNodesRoom_typescript(t *testing.T) {
	t.Parallel()
	m, _ := open(t, factory(t, inTypeScript.fromSource(t, `
import { getHeapStatistics } from "node:v8";
import { Machine } from "diarchy/plugin";
export default class extends Machine {
  name = "m";
  onQuery = () => getHeapStatistics().heap_size_limit;
}`)))
	answer, err := m.Query(t.Context(), fsm.Query{})
	check(t, err)
	if heap, _ := strconv.ParseInt(string(answer), 10, 64); heap < memlimit.OfSystem()/100*99 {
		t.Errorf("V8 ends at %s bytes, and the node has %d", answer, memlimit.OfSystem())
	}
}
