//go:build unix

package pluginsuite

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
)

const slowInMemory = `
from dataclasses import dataclass
from diarchy.plugin import Machine, command, query, serve

@dataclass
class Slow(Machine):
    name = "slow"

    @command
    def add(self) -> None:
        pass

    @query
    def report(self, secret: str) -> None:
        open(secret, "w").close()
        while True:
            pass

if __name__ == "__main__":
    serve(Slow)
`

func TestSlowQueryInMemoryIsNamed_python(t *testing.T) {
	t.Parallel()
	project := t.TempDir()
	check(t, os.WriteFile(filepath.Join(project, "machine.py"), []byte(slowInMemory), 0o600))
	spec := plugins.Spec{Name: "m", Path: inPython.packed(t, project), AllowUnpinned: true, BatchDeadline: 2 * time.Second}
	host, err := plugins.New(plugins.Options{RunDir: shortDir(t), Specs: []plugins.Spec{spec}})
	check(t, err)
	defer host.Close()
	f, err := host.Factory("m")
	check(t, err)
	m, _ := open(t, f)

	ctx, leave := context.WithCancel(t.Context())
	began := filepath.Join(project, "began")
	go func() { _, _ = m.Query(ctx, fsm.Query{Data: []byte(toJSON(do{"report": do{"secret": began}}))}) }()
	eventually.True(t, "the query runs", func() bool {
		_, err := os.Stat(began)
		return err == nil
	})
	leave()
	if name := m.(interface{ SlowQuery(time.Duration) string }).SlowQuery(0); name != `"report"` {
		t.Errorf("the slow query is %s", name)
	}
	err = m.Apply(t.Context(), fsm.Batch{Entries: []fsm.Entry{{Index: 1, Data: []byte(`{"add":{}}`)}}}, make([]fsm.Result, 1))
	failsWith(t, err, `no answer to the query "report" (a batch waits for it)`)
}
