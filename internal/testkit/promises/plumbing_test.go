package promises

import (
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// plumbing has the packages that are public only because a release has made them so. Users do not need
// them, but each name that they export is released, and only a named break removes it.
var plumbing = []string{
	"framework/catalogue", "framework/eras", "framework/eras/model", "framework/health", "framework/peer",
	"framework/plan", "framework/programs", "framework/replica", "plugins/scaffold", "sdks/python", "sdks/typescript",
	"server/page", "vsrengine/journal", "vsrengine/wire",
}

func TestPlumbingGainsNoPublicNames(t *testing.T) {
	t.Parallel()
	packages, released, excepted := load(t), releasedNames(t), plumbingExceptions(t)
	for _, dir := range plumbing {
		for _, name := range packages[dir].Scope().Names() {
			full := dir + "." + name
			if !token.IsExported(name) || released[full] {
				continue
			}
			if !excepted[full] {
				t.Errorf("%s is a new public name: move it to an internal package, or list it with a reason in testdata/plumbing.txt", full)
			}
			delete(excepted, full)
		}
	}
	for full := range excepted {
		t.Errorf("%s is released, or no longer exists: remove it from testdata/plumbing.txt", full)
	}
}

// releasedNames returns the top-level names of all releases, as "directory.Name".
func releasedNames(t *testing.T) map[string]bool {
	names := map[string]bool{}
	for _, m := range regexp.MustCompile(`(?m)^(\S+): (?:const|var|func|type) (\w+)`).FindAllStringSubmatch(readList(t, "api.txt"), -1) {
		names[m[1]+"."+m[2]] = true
	}
	return names
}

func plumbingExceptions(t *testing.T) map[string]bool {
	names := map[string]bool{}
	for line := range strings.Lines(readList(t, "plumbing.txt")) {
		switch words := strings.Fields(line); {
		case len(words) == 0 || strings.HasPrefix(line, "#"):
		case len(words) == 1:
			t.Errorf("testdata/plumbing.txt gives no reason for %s", words[0])
		default:
			names[words[0]] = true
		}
	}
	return names
}

func readList(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir(t), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
