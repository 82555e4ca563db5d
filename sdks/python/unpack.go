package python

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// unpackList is the file in a program that names what launcher.py unpacks, one module or package in each line.
const unpackList = "__unpack__"

var looksBesideItself = regexp.MustCompile(`\b__(file|path)__\b`)

// toUnpack returns the modules and packages at the top of a program that may not work from inside an archive. These
// have a data file, or ask where they are. The others stay inside, because each process unpacks its own copy.
func toUnpack(files map[string][]byte) []string {
	tops := map[string]bool{}
	for name, content := range files {
		top, _, _ := strings.Cut(name, "/")
		switch {
		case top == "diarchy", top == "__main__.py", top == "machine.py", strings.HasSuffix(top, ".dist-info"):
		case path.Ext(name) == ".pyi", path.Base(name) == "py.typed":
		case path.Ext(name) != ".py", looksBesideItself.Match(content):
			tops[top] = true
		}
	}
	return slices.Sorted(maps.Keys(tops))
}
