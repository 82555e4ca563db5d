package library

import (
	"bytes"
	"errors"
	"go/version"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"

	"github.com/diarchy/diarchy/internal/base/files/durable"
)

const module = "github.com/diarchy/diarchy"

// InGo is [In] for a project in Go, whose go.mod must use the copy. The source is that of the module's root package.
func InGo(project string, source fs.FS) *Copy {
	isCopy := func(r *modfile.Replace) bool { return r.Old.Path == module && path.Clean(r.New.Path) == dirName }
	if mod, err := readMod(project); err != nil || !slices.ContainsFunc(mod.Replace, isCopy) {
		return nil
	}
	files := map[string][]byte{}
	ours, _ := ArchiveOf(source) // embedded files cannot fail
	for name, content := range ours {
		files[dirName+"/"+name] = content
	}
	return In(project, files)
}

// GoGet returns the command that gives a project in Go a release, such as "0.2.0", if it requires an earlier published
// version. Otherwise it returns "".
func GoGet(project, release string) string {
	mod, err := readMod(project)
	if err != nil || strings.HasSuffix(release, "-dev") ||
		slices.ContainsFunc(mod.Replace, func(r *modfile.Replace) bool { return r.Old.Path == module }) {
		return ""
	}
	if have := required(mod, module); have == "" || semver.Compare(have, "v"+release) >= 0 {
		return ""
	}
	return "go get " + module + "@v" + release
}

func readMod(project string) (*modfile.File, error) {
	name := filepath.Join(project, "go.mod")
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	return modfile.Parse(name, text, nil)
}

// required returns the version of a module that a go.mod requires, or "".
func required(mod *modfile.File, path string) string {
	if i := slices.IndexFunc(mod.Require, func(r *modfile.Require) bool { return r.Mod.Path == path }); i >= 0 {
		return mod.Require[i].Mod.Version
	}
	return ""
}

// raiseRequirements returns a project's go.mod with the dependencies of a library, and adds their sums to its go.sum.
// It lowers none of the project's own.
func raiseRequirements(project string, libraryMod, librarySum []byte) (*modfile.File, error) {
	ours, err := modfile.Parse("go.mod", libraryMod, nil)
	if err != nil {
		return nil, err
	}
	mod, err := readMod(project)
	if err != nil {
		return nil, err
	}
	if mod.Go == nil || version.Compare("go"+mod.Go.Version, "go"+ours.Go.Version) < 0 {
		err = mod.AddGoStmt(ours.Go.Version)
	}
	for _, r := range ours.Require {
		if have := required(mod, r.Mod.Path); have == "" {
			mod.AddNewRequire(r.Mod.Path, r.Mod.Version, true)
		} else if semver.Compare(have, r.Mod.Version) < 0 {
			err = errors.Join(err, mod.AddRequire(r.Mod.Path, r.Mod.Version))
		}
	}
	return mod, errors.Join(err, addSums(project, librarySum))
}

func writeMod(project string, mod *modfile.File) error {
	mod.SortBlocks()
	mod.Cleanup()
	return durable.WriteFile(filepath.Join(project, "go.mod"), modfile.Format(mod.Syntax))
}

func addSums(project string, sums []byte) error {
	name := filepath.Join(project, "go.sum")
	have, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	lines := bytes.FieldsFunc(slices.Concat(sums, have), func(r rune) bool { return r == '\n' || r == '\r' })
	slices.SortFunc(lines, bytes.Compare)
	return durable.WriteFile(name, append(bytes.Join(slices.CompactFunc(lines, bytes.Equal), []byte("\n")), '\n'))
}
