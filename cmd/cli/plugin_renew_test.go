package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestDeployWarnsOfAnOldLibraryUntilItIsRenewed(t *testing.T) {
	for language, project := range map[string]fstest.MapFS{
		"python":     {"machine.py": {}, "diarchy/__init__.py": {}},
		"typescript": {"machine.ts": {}, "diarchy/package.json": {}},
		"go":         {"go.mod": {Data: []byte("module m\nreplace github.com/diarchy/diarchy => ./diarchy\n")}, "diarchy/go.mod": {}},
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, project); err != nil {
			t.Fatal(err)
		}
		if out, code := diarchy(t, "plugin", "renew", dir+"/diarchy"); code != 2 {
			t.Errorf("%s, with a directory that is no project: %s", language, out)
		}
		for round, want := range []string{"The former copy is in", "up to date"} {
			var said string
			say := func(format string, args ...any) { said += fmt.Sprintf(format, args...) }
			_, _ = new(buildFlags).make(t.Context(), dir, nil, say) // without a system, nothing is built
			if strings.Contains(said, "diarchy plugin renew") != (round == 0) {
				t.Errorf("%s, after %d renewals, deploy says %q", language, round, said)
			}
			if out, code := diarchy(t, "plugin", "renew", dir); code != 0 || !strings.Contains(out, want) {
				t.Errorf("%s: %s", language, out)
			}
		}
	}
}
