package library

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/mod/modfile"

	"github.com/diarchy/diarchy/internal/base/files/durable"
)

// unpublished is the version that a project requires while it replaces the module.
const unpublished = "v0.0.0"

// Unpack extracts the archive of the module that a directory belongs to, if its go.mod uses one. It never changes the
// library's version, or a file that is committed. The warning is "" unless an edited copy was set aside.
func Unpack(dir string) (warning string, _ error) {
	project := moduleRoot(dir)
	mod, err := readMod(project)
	if err != nil || !isUnpackedDir(replacement(mod)) {
		return "", nil // the go command reports a wrong go.mod
	}
	a, err := readArchive(project, replacement(mod))
	if err != nil {
		return "", fmt.Errorf("unpack the SDK: %w; check out that file and go.mod from the same commit, "+
			"or take this binary's SDK with 'diarchy plugin renew'", err)
	}
	if warning, err = a.unpack(project); err != nil {
		return "", fmt.Errorf("unpack the SDK: %w", err)
	}
	return warning, nil
}

// Advice returns a sentence for a build that has failed, if its module lacks the library. Otherwise it returns "".
func Advice(dir string) string {
	project := moduleRoot(dir)
	if mod, err := readMod(project); err != nil || !lacksLibrary(project, mod) {
		return ""
	}
	return "\ngo.mod takes Diarchy from a directory that this computer lacks: run 'diarchy plugin renew .' in " + project + ", and commit the result"
}

// moduleRoot returns the nearest directory with a go.mod, or else the given one.
func moduleRoot(dir string) string {
	for at, _ := filepath.Abs(dir); at != filepath.Dir(at); at = filepath.Dir(at) {
		if exists(filepath.Join(at, "go.mod")) {
			return at
		}
	}
	return dir
}

// replacement returns what a go.mod puts in the library's place, or "".
func replacement(mod *modfile.File) string {
	for _, r := range mod.Replace {
		if r.Old.Path == module {
			return r.New.Path
		}
	}
	return ""
}

func isUnpackedDir(dir string) bool { return path.Dir(dir) == unpackedDir }

// lacksLibrary reports whether a go.mod needs a directory that is not there, such as its author's checkout.
func lacksLibrary(project string, mod *modfile.File) bool {
	switch dir := replacement(mod); {
	case dir == "":
		return required(mod, module) == unpublished
	case !modfile.IsDirectoryPath(dir):
		return false
	case filepath.IsAbs(dir):
		return !isModule(dir)
	default:
		return !isModule(filepath.Join(project, dir))
	}
}

func isModule(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	return err == nil
}

// Packed is the library of a project in Go that has an archive, or that needs one.
type Packed struct {
	project string
	// uses is the directory that go.mod names.
	uses string
	// ours is this binary's library.
	ours Archive
}

// PackedIn returns nil if a project has the library in another way: published, as a checkout, or as a [Copy].
func PackedIn(project string, source fs.FS) *Packed {
	mod, err := readMod(project)
	if err != nil || !isUnpackedDir(replacement(mod)) && !lacksLibrary(project, mod) {
		return nil
	}
	ours, _ := ArchiveOf(source) // embedded files cannot fail
	return &Packed{project, replacement(mod), ours}
}

// File returns the archive's path.
func (p *Packed) File() string { return filepath.Join(p.project, ArchiveName) }

// IsCurrent reports whether go.mod and the archive both have this binary's library.
func (p *Packed) IsCurrent() bool {
	if path.Clean(p.uses) != path.Clean(p.ours.Dir()) {
		return false
	}
	_, err := readArchive(p.project, p.uses)
	return err == nil
}

// Renew gives the project this binary's library, unpacked too. After an error it can be repeated.
// It calls warn for each edited copy that it sets aside.
func (p *Packed) Renew(warn func(string)) error {
	unpack := func(a Archive) error {
		warning, err := a.unpack(p.project)
		if warning != "" {
			warn(warning)
		}
		return err
	}
	if err := unpack(p.ours); err != nil || p.IsCurrent() {
		return err
	}
	mod, err := raiseRequirements(p.project, p.ours["go.mod"], p.ours["go.sum"])
	if err != nil {
		return err
	}
	if required(mod, module) == "" {
		mod.AddNewRequire(module, unpublished, false)
	}
	if err := mod.AddReplace(module, "", p.ours.Dir(), ""); err != nil {
		return err
	}
	// The former library stays unpacked, because the archive may be its only copy.
	if former, err := readArchive(p.project, p.uses); err == nil {
		if err := unpack(former); err != nil {
			return err
		}
	}
	if err := durable.WriteFile(p.File(), p.ours.Bytes()); err != nil {
		return err
	}
	if err := writeMod(p.project, mod); err != nil {
		return fmt.Errorf("%w; %s is replaced already, so run the command again", err, ArchiveName)
	}
	p.uses = p.ours.Dir()
	return nil
}
