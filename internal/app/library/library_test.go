package library

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func filesOf(pairs ...string) fstest.MapFS {
	files := fstest.MapFS{}
	for i := 0; i < len(pairs); i += 2 {
		files[pairs[i]] = &fstest.MapFile{Data: []byte(pairs[i+1])}
	}
	return files
}

func projectWith(t *testing.T, pairs ...string) string {
	dir := t.TempDir()
	if err := os.CopyFS(dir, filesOf(pairs...)); err != nil {
		t.Fatal(err)
	}
	return dir
}

const usesCopy = "replace " + module + " => ./diarchy\n"

func TestRenewalKeepsWhatIsTheOwners(t *testing.T) {
	dir := projectWith(t, "go.mod", "module m\ngo 1.24\nrequire (\na.io/old v1.0.0\na.io/ahead v1.9.0\n)\n"+usesCopy,
		"go.sum", "own\nshared", "diarchy/go.mod", "old", "diarchy/gone.go", "edited")
	c := InGo(dir, filesOf("go.sum", "new\nshared\n", "fsm/a.go", "new", "fsm/a_test.go", "test",
		"go.mod", "module "+module+"\ngo 1.26.0\nrequire (\na.io/old v1.2.0\na.io/ahead v1.2.0\na.io/new v1.2.0\n)\n"))
	former, err := c.Renew()
	if err != nil || !c.IsCurrent() || c.has("gone.go") || c.has("fsm/a_test.go") {
		t.Fatalf("the copy is not the library: %v", err)
	}
	for name, parts := range map[string][]string{
		filepath.Join(dir, "go.mod"):             {"go 1.26.0", "old v1.2.0", "ahead v1.9.0", "new v1.2.0", usesCopy},
		filepath.Join(dir, "go.sum"):             {"new\nown\nshared\n"},
		filepath.Join(former, "diarchy/gone.go"): {"edited"},
		filepath.Join(former, ".gitignore"):      {"*\n"},
	} {
		for _, part := range parts {
			if text, err := os.ReadFile(name); !strings.Contains(string(text), part) {
				t.Errorf("%s lacks %q: %s (%v)", name, part, text, err)
			}
		}
	}
}

func TestWhatCountsAsACopy(t *testing.T) {
	files := map[string][]byte{"diarchy/__init__.py": []byte("a\n")}
	if !In(projectWith(t, "diarchy/__init__.py", "a\r\n", "diarchy/__pycache__/a.pyc", ""), files).IsCurrent() {
		t.Error("line endings or caches count")
	}
	for _, other := range [][]string{{"diarchy", "a binary"}, {"diarchy/node.hcl", ""}, {"diarchy/__init__.py", "", "diarchy/.git", ""}} {
		if In(projectWith(t, other...), files) != nil {
			t.Errorf("%q is a copy", other)
		}
	}
}

func TestOnlyAnEarlierPublishedVersionIsOutdated(t *testing.T) {
	for _, c := range []struct {
		release, more string
		want          bool
	}{{"0.3.0", "", true}, {"0.2.0", "", false}, {"0.1.0", "", false}, {"0.3.0-dev", "", false}, {"0.3.0", usesCopy, false}} {
		if got := GoGet(projectWith(t, "go.mod", "module m\nrequire "+module+" v0.2.0\n"+c.more), c.release); (got != "") != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
