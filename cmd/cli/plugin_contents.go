package cli

import (
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// contents says which files a build has taken. The paths are relative to the project, and those of directories end with "/".
type contents struct{ packed, leftOut []string }

// inLibrary matches the directory of a library, which is listed in place of its files.
var inLibrary = regexp.MustCompile(`^diarchy/|node_modules/(@[^/]+/)?[^/]+/`)

// contentsOf compares the files in a program with those of its project.
func contentsOf(project string, packed []string) (c contents) {
	for _, file := range packed {
		if library := inLibrary.FindString(file); library != "" {
			file = library
		}
		c.packed = append(c.packed, file)
	}
	slices.Sort(c.packed)
	c.packed = slices.Compact(c.packed)
	c.addLeftOut(project, "")
	return c
}

func (c *contents) addLeftOut(project, dir string) {
	entries, _ := os.ReadDir(filepath.Join(project, dir)) // the build has read it
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		switch {
		case e.Name()[0] == '.', e.Name() == "__pycache__", e.Name() == "node_modules", name == "bin":
		case slices.Contains(c.packed, name), slices.Contains(c.packed, name+"/"):
		case slices.ContainsFunc(c.packed, func(file string) bool { return strings.HasPrefix(file, name+"/") }):
			c.addLeftOut(project, name)
		case e.IsDir():
			c.leftOut = append(c.leftOut, name+"/")
		default:
			c.leftOut = append(c.leftOut, name)
		}
	}
}

// print writes comments, which do no harm if they end up in a configuration.
func (c *contents) print(w io.Writer) {
	fmt.Fprintf(w, "# packed: %s\n", strings.Join(c.packed, ", "))
	if len(c.leftOut) > 0 {
		fmt.Fprintf(w, "# left out: %s\n", strings.Join(c.leftOut, ", "))
	}
}
