package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/diarchy/diarchy/internal/app/library"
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

func TestBuildSaysWhatIsWrongWithTheArchive(t *testing.T) {
	sdk, dir := library.Archive{"go.mod": []byte("module github.com/diarchy/diarchy\n")}, t.TempDir()
	write(t, dir+"/go.mod", "module m\nreplace github.com/diarchy/diarchy => "+sdk.Dir()+"\n")
	build := func() (said string, err error) { // without a system, nothing is built
		_, err = new(buildFlags).make(t.Context(), dir, nil, func(format string, args ...any) { said += fmt.Sprintf(format, args...) })
		return said, err
	}
	if said, err := build(); said != "" || !strings.Contains(fmt.Sprint(err), library.ArchiveName) {
		t.Errorf("without the archive: %q, %v", said, err)
	}
	write(t, filepath.Join(dir, library.ArchiveName), string(sdk.Bytes()))
	for _, edited := range []bool{false, true} {
		if said, _ := build(); strings.Contains(said, "was edited") != edited {
			t.Errorf("edited is %t, and the build says %q", edited, said)
		}
		write(t, filepath.Join(dir, sdk.Dir(), "added.go"), "")
	}
	var said strings.Builder
	if _, _ = programAt(t.Context(), &said, dir, dir+"/bin"); !strings.Contains(said.String(), "was edited") { // there is nothing to compile
		t.Errorf("a build for this computer says %q", &said)
	}
}
