// Command macoverlay lets a build for Linux take this module's source files for macOS:
//
//	macoverlay DIR
//
// Run it in the module's directory. It writes DIR/overlay.json for the go command's flag -overlay.
// The standard library and other modules remain those for Linux. .ci/as-macos uses it.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/build"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// unchanged has the files that stay as they are: they name each kernel's own numbers for one call.
var unchanged = []string{"dev_keys_darwin.go", "dev_keys_linux.go"}

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: macoverlay DIR")
		os.Exit(2)
	}
	root, err := os.Getwd()
	if err == nil {
		err = write(root, os.Args[1])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "macoverlay:", err)
		os.Exit(1)
	}
}

// An overlay maps the paths of source files to those of their replacements. "" removes a file.
type overlay struct {
	Replace map[string]string
	dir     string
}

func write(root, dir string) error {
	o := overlay{Replace: map[string]string{}, dir: dir}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path != root && program.Foreign(d), d.Name() == "testdata", d.Name() == "macoverlay":
			return fs.SkipDir
		case filepath.Ext(path) != ".go", slices.Contains(unchanged, d.Name()):
			return nil
		}
		return o.add(path)
	})
	if err != nil {
		return err
	}
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), text, 0o644)
}

func (o *overlay) add(path string) error {
	source, err := os.ReadFile(path)
	onLinux, errLinux := isBuilt(path, "linux")
	onMac, errMac := isBuilt(path, "darwin")
	if err := errors.Join(err, errLinux, errMac); err != nil {
		return err
	}
	text := adapt(string(source))
	switch {
	case onLinux && !onMac:
		o.Replace[path] = ""
		return nil
	case onMac && !onLinux:
		text = constraint.ReplaceAllString(text, "")
		path = filepath.Join(filepath.Dir(path), strings.Replace(filepath.Base(path), "_darwin", "_macos", 1))
	case text == string(source):
		return nil
	}
	o.Replace[path] = filepath.Join(o.dir, fmt.Sprint(len(o.Replace), ".go"))
	return os.WriteFile(o.Replace[path], []byte(text), 0o644)
}

func isBuilt(path, goos string) (bool, error) {
	c := build.Default
	c.GOOS = goos
	return c.MatchFile(filepath.Split(path))
}

var (
	constraint    = regexp.MustCompile(`(?m)^//go:build .*`)
	packageClause = regexp.MustCompile(`(?m)^package \w+`)
	comparedGOOS  = regexp.MustCompile(`runtime\.GOOS( [!=]= )`)
)

// executable replaces os.Executable, which needs /proc on Linux but not on macOS.
const executable = `func() (string, error) { p, err := macexec.LookPath(os.Args[0]); if err != nil { return "", err }; return macpath.Abs(p) }()`

// adapt makes a file behave as on macOS, and keeps its line numbers. Where runtime.GOOS is not compared,
// it stays "linux": programs that are built for it must run here.
func adapt(text string) string {
	if comparedGOOS.MatchString(text) {
		text = comparedGOOS.ReplaceAllString(text, `"darwin"$1`) + "const _ = runtime.GOOS\n"
	}
	if strings.Contains(text, "os.Executable()") {
		at := packageClause.FindStringIndex(text)[1]
		text = text[:at] + `; import (macexec "os/exec"; macpath "path/filepath")` + strings.ReplaceAll(text[at:], "os.Executable()", executable)
	}
	return text
}
