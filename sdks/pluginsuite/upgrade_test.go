//go:build unix

package pluginsuite

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A spoiler has the source of a counter. Its command "spoil" adds what a snapshot cannot hold, and "ruin" what not even an
// upgrade can get. Both answer as "add" does. The marks in it are replaced for later versions.
type spoiler struct {
	source, migrate, addedField string
	// ruin is the statement that a mended version lacks.
	ruin string
}

var pythonSpoiler = spoiler{
	source: `from dataclasses import dataclass
from diarchy.plugin import Machine, serve

@dataclass
class Counter(Machine):
    name = "counter"
    version = "VERSION"
    count: int = 0
    note: int = 0
    MORE

    def on_command(self, data):
        self.count += 1
        if data == b"spoil":
            self.note = 1.5
        if data == b"ruin":
            self.note = object()
        return self.count

if __name__ == "__main__":
    serve(Counter)
`,
	migrate: `def migrate(self, state, version): state["note"] = int(state["note"])`, addedField: "sales: int = 5", ruin: "self.note = object()",
}

var typeScriptSpoiler = spoiler{
	source: `import { Machine } from "diarchy/plugin";

class Note {
  value = 1;
}

export default class Counter extends Machine {
  readonly name = "counter";
  override readonly version = "VERSION";
  count = 0;
  note: unknown = 0;
  MORE

  override onCommand(data: Buffer): number {
    if (String(data) === "spoil") this.note = new Note();
    if (String(data) === "ruin") {
      this.note = /a/;
    }
    return ++this.count;
  }
}
`,
	migrate: "override migrate(state: Record<string, unknown>) { state.note = (state.note as Note).value ?? 1; }", addedField: "sales = 5;", ruin: "this.note = /a/;",
}

func TestWaysOutOfABadState_python(t *testing.T) { inPython.waysOut(t, pythonSpoiler, "raft") }
func TestWaysOutOfABadState_typescript(t *testing.T) {
	inTypeScript.waysOut(t, typeScriptSpoiler, "vsr")
}

// waysOut mends a value of the wrong type, adds a field and goes back, and at last replays the log.
func (l language) waysOut(t *testing.T, s spoiler, engine string) {
	t.Parallel()
	programs := map[string]string{}
	for name, edits := range map[string][]string{
		"first": {"MORE", ""}, "migrating": {"MORE", s.migrate}, "larger": {"MORE", s.addedField}, "mended": {"MORE", "", s.ruin, "0"},
	} {
		project := t.TempDir()
		check(t, os.WriteFile(filepath.Join(project, l.source), []byte(strings.NewReplacer(append(edits, "VERSION", name)...).Replace(s.source)), 0o600))
		programs[name] = l.packed(t, project)
	}
	g, ctx, count := nodeWith(t, engine, programs).Group("first"), eventually.Context(t), 0
	propose := func(command string) {
		t.Helper()
		count++
		if r, err := g.Propose(ctx, []byte(command)); err != nil || string(r.Value) != fmt.Sprint(count) {
			t.Fatalf("command %d gets %s, %v", count, r.Value, err)
		}
	}
	upgrade := func(to string, o client.UpgradeOptions, refusal string) {
		t.Helper()
		if _, err := g.UpgradeWith(ctx, "plugin:"+to, o); (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
			t.Fatalf("to %s with %+v: %v", to, o, err)
		}
		propose("add")
	}
	propose("spoil")
	if _, err := g.SaveSnapshot(ctx, io.Discard); !strings.Contains(fmt.Sprint(err), "note") {
		t.Errorf("a backup: %v", err)
	}
	status, err := g.Status(ctx)
	check(t, err)
	if m := status.GetReplicas()[0].GetMachine(); m.GetRestarts() != 0 || !strings.Contains(m.GetSnapshotFailure().GetCause(), "note") || !strings.Contains(fmt.Sprint(status.GetProblems()), "note") {
		t.Errorf("the status: %v", status)
	}
	upgrade("larger", client.UpgradeOptions{}, "migrate")
	upgrade("migrating", client.UpgradeOptions{DryRun: true}, "")
	upgrade("migrating", client.UpgradeOptions{}, "")

	upgrade("larger", client.UpgradeOptions{}, "")
	upgrade("first", client.UpgradeOptions{}, "--allow-downgrade")
	upgrade("first", client.UpgradeOptions{AllowDowngrade: true}, "--drop-field")
	upgrade("first", client.UpgradeOptions{AllowDowngrade: true, DropFields: []string{"sales"}}, "")

	_, err = g.TakeSnapshot(ctx)
	check(t, err)
	propose("ruin")
	upgrade("mended", client.UpgradeOptions{}, "--replay")
	upgrade("mended", client.UpgradeOptions{Replay: true}, "")
	_, err = g.SaveSnapshot(ctx, io.Discard)
	check(t, err)
}
