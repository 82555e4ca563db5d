package plugins_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/sdks/typescript"
)

// hoarder keeps as many MiB as a command says, outside the heap or within it, and makes more garbage than any limit.
const hoarder = `
import { Machine } from "diarchy/plugin";
const kept = [];
export default class extends Machine {
  name = "hoarder";
  onCommand(data) {
    const [what, mebibytes] = data.toString().split(" ");
    const garbage = [];
    for (let i = 0; i < mebibytes * 1024; i++) {
      if (what === "buffers") kept.push(Buffer.alloc(1024, 1));
      else if (what === "rows") kept.push(new Array(120).fill(0.5));
      else garbage[i % 16384] = new Array(120).fill(0.5);
    }
  }
}`

func TestMemoryLimit_typescript(t *testing.T) {
	const sdk = "../sdks/typescript"
	if _, err := os.Stat(sdk + "/node_modules"); err != nil {
		t.Skipf("needs 'npm ci' in sdks/typescript: %v", err)
	}
	node, err := typescript.Interpreter(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	project := t.TempDir()
	modules, _ := filepath.Abs(sdk + "/node_modules")
	err = os.Symlink(modules, filepath.Join(project, "node_modules"))
	files := typescript.Package()
	files["diarchy/machine.ts"] = []byte(hoarder) // a package may import itself by its name
	for name, text := range files {
		path := filepath.Join(project, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600))
	}
	program, notPacked := typescript.Pack(t.Context(), filepath.Join(project, "diarchy"), node)
	s := plugins.Spec{Name: "probe", Path: filepath.Join(project, "hoarder"), AllowUnpinned: true, Limits: plugins.Limits{MemoryBytes: 512 << 20}}
	if err := errors.Join(err, notPacked, os.WriteFile(s.Path, program, 0o700)); err != nil {
		t.Fatal(err)
	}
	by := plugins.Options{Specs: []plugins.Spec{s}}
	for name, o := range map[string]plugins.Options{"control group": by, "data": plugins.WithoutControlGroups(by)} {
		t.Run(name, func(t *testing.T) {
			f, _ := logged(t, o)
			m := open(t, f)
			for _, command := range []string{"rows 280", "garbage 400"} {
				if _, err := apply(m, command); err != nil {
					t.Fatalf("%s: %v", command, err)
				}
			}
			if _, err := apply(m, "buffers 300"); !errors.Is(err, fsm.ErrLost) && (err == nil || !strings.Contains(err.Error(), "allocation failed")) {
				t.Errorf("beyond the limit: %v", err)
			}
		})
	}
}
