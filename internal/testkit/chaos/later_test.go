//go:build unix

package chaos

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// An edit inserts a text into a source file, directly after another text. In the inserted
// text, the word LATER is replaced by the feature level of the later release.
type edit struct{ file, after, text string }

// laterChanges turn today's source into a simulated later release with a higher feature
// level. That level has a new control entry, a new catalogue command with a new field, and
// a new field in snapshots. As CONTRIBUTING.md demands, nodes write them only when the
// cluster has reached that level.
var laterChanges = []edit{
	{"internal/level/level.go", "	Max = ", "1 + "},

	{"internal/node/replica/internal/codec/control.go", "type Control uint8\n\nconst (\n", "	ControlInvented Control = 99\n"},
	{"internal/node/replica/control.go", "	a.divergence.voidCheckAt(kind, h)\n	switch kind {\n", `	case codec.ControlInvented:
		a.log.Info("invented entry", "at", at)
		return nil, nil
`},
	{"internal/node/replica/leader.go", "	l.timers.handOvers.consider(ctx, l, s)\n", `	if l.level.Load() == LATER {
		l.propose(ctx, []byte{99})
	}
`},

	{"internal/node/catalogue/state.go", "`json:\"number\"`\n", "	Invented int `json:\"invented,omitempty\"`\n"},
	{"internal/node/catalogue/apply.go", "	switch c.Op {\n", `	case "invented":
		s.Invented++
		return nil, nil
`},
	{"framework/internal/metadata/levels.go", "		changed := lv.cfg.Views.Changed()\n", `		if s := lv.cfg.Views.Get().State; s.Invented > 0 {
			lv.cfg.Log.Info("invented catalogue command")
		} else if s.FeatureLevel() == LATER {
			_, _ = lv.catalogue.Propose(ctx, catalogue.Command{Op: "invented"}, nil)
		}
`},

	{"internal/node/replica/internal/statefile/info.go", "		b = binary.AppendUvarint(b, uint64(p.Level))\n", `		if p.Level == LATER {
			b = append(b, 42)
		}
`},
	{"internal/node/replica/internal/statefile/info.go", "		p.Level = int(min(d.Uvarint(), math.MaxInt32))\n", `		if p.Level == LATER && d.Byte() != 42 {
			d.Bad = true
		}
`},
}

func buildLater(t *testing.T, dir string) string {
	t.Helper()
	var edits []program.Edit
	for _, e := range laterChanges {
		edits = append(edits, program.Edit{File: e.file, After: e.after, Text: strings.ReplaceAll(e.text, "LATER", strconv.Itoa(level.Max+1))})
	}
	overlay, err := program.Overlay(dir, edits...)
	if err != nil {
		t.Fatal(err)
	}
	later := filepath.Join(dir, "later")
	build := exec.Command("go", "build", overlay, "-o", later, "./cmd/diarchy")
	build.Dir = promises.Root(t)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the later release: %v\n%s", err, out)
	}
	return later
}
