// Package scaffold creates the project of a new plugin. The template is the package in
// project/, which is built and tested like any other package. A new project is a copy of
// the template's files with another name and its own module. Read scaffold.go first, then
// origin.go, which decides where the project gets Diarchy from.
package scaffold

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/app/library"
)

//go:embed project/*.go project/machine/*.go project/Makefile project/README.md project/.gitignore project/.gitattributes
//go:embed project-sql/*.go project-sql/machine/*.go project-sql/README.md
var project embed.FS

const (
	// placeholder is the plugin's name in the template.
	placeholder  = "yourplugin"
	diarchy      = "github.com/diarchy/diarchy"
	modulePrefix = "example.com/"
)

// Options describe the project.
type Options struct {
	// Name is the name of the plugin, its program, its module and its groups.
	Name string
	// Dir is the directory to create; "" means Name. It may exist if it is empty, or has only
	// a repository of Git and a virtual environment.
	Dir string
	// SQL chooses a machine whose state is a SQLite database, instead of one in memory.
	SQL bool
	// Source is a checkout of Diarchy to build with. "" chooses a source automatically;
	// see originOf.
	Source string
	// Version is the release of the running diarchy command, such as "v0.1.0"; "" if it is
	// not a release. It matters only if the go command recorded no version in the program.
	Version string
	// Module is Diarchy's own source code. The project gets an archive of it, unless there is
	// a Source or a published version. See the module's root package.
	Module fs.FS
}

// New creates a project that builds and passes its tests, and returns its directory.
// After an error it leaves no files behind.
func New(o Options) (dir string, err error) {
	if err := checkName(o.Name); err != nil {
		return "", err
	}
	if _, err := exec.LookPath("go"); err != nil {
		return "", errors.New("there is no go command on the PATH; install Go from https://go.dev/dl to build a plugin")
	}
	from, err := originOf(o)
	if err != nil {
		return "", err
	}
	files, err := render(o, from)
	if err != nil {
		return "", err
	}
	if dir, err = filepath.Abs(o.Dir); o.Dir == "" {
		dir, err = filepath.Abs(o.Name)
	}
	if err != nil {
		return "", err
	}
	return dir, write(dir, files)
}

var (
	names = regexp.MustCompile(`^[a-z][a-z0-9-]{0,39}$`)
	// reserved names are invalid as module names.
	reserved = regexp.MustCompile(`^(con|prn|aux|nul|com[0-9]|lpt[0-9])$`)
)

func checkName(name string) error {
	if !names.MatchString(name) || reserved.MatchString(name) {
		return fmt.Errorf("%q cannot be a plugin's name: expected up to 40 lower-case letters, digits and '-', beginning with a letter, such as orders", name)
	}
	return nil
}

// render returns the content of the files, by path.
func render(o Options, from origin) (map[string][]byte, error) {
	files := map[string][]byte{}
	templates := []string{"project"}
	if o.SQL { // its files replace those of the same names
		templates = append(templates, "project-sql")
	}
	capital := func(s string) string { return strings.ToUpper(s[:1]) + s[1:] }
	for _, template := range templates {
		names := strings.NewReplacer(diarchy+"/internal/app/scaffold/"+template, modulePrefix+o.Name, placeholder, o.Name, capital(placeholder), capital(o.Name))
		err := fs.WalkDir(project, template, func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			b, err := project.ReadFile(path)
			files[filepath.FromSlash(strings.TrimPrefix(path, template+"/"))] = []byte(names.Replace(string(b)))
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	module(o, from, files)
	return files, nil
}

// module adds go.mod and go.sum. They list Diarchy's own dependencies with their
// versions, so that the go command need not look them up.
func module(o Options, from origin, files map[string][]byte) {
	if from.archive != nil {
		files[library.ArchiveName] = from.archive
	}
	files["go.sum"] = from.sum
	files["README.md"] = append(files["README.md"], from.readme...)
	version := regexp.MustCompile(`(?m)^go .*$`).Find(from.mod)
	text := fmt.Sprintf("module %s\n\n%s\n\nrequire %s %s\n\n", modulePrefix+o.Name, version, diarchy, from.version)
	if from.replace != "" {
		comment := "README.md explains how to take Diarchy from elsewhere."
		if from.archive != nil {
			comment = "If this directory is missing, run: tar -xzf " + library.ArchiveName
		}
		text += fmt.Sprintf("// %s\nreplace %s => %s\n\n", comment, diarchy, quoted(from.replace))
	}
	text += "// Diarchy's dependencies, from its own go.mod. 'go mod tidy' removes those that this project does not need.\nrequire (\n"
	for _, m := range regexp.MustCompile(`(?m)^\t(\S+ v\S+)`).FindAllSubmatch(from.mod, -1) {
		text += fmt.Sprintf("\t%s // indirect\n", m[1])
	}
	files["go.mod"] = []byte(text + ")\n")
}

// quoted quotes a path for go.mod if necessary.
func quoted(path string) string {
	if strings.ContainsAny(path, " \t'`\"(),[]{}") {
		return fmt.Sprintf("%q", path)
	}
	return path
}

// isPreparation reports whether people make an entry before they begin a project in its directory.
func isPreparation(e fs.DirEntry) bool { return e.Name() == ".git" || e.Name() == ".venv" }

// write writes all files into dir, or none.
func write(dir string, files map[string][]byte) error {
	there, _ := os.ReadDir(dir) // MkdirAll reports what is wrong with it
	if len(slices.DeleteFunc(there, isPreparation)) > 0 {
		return fmt.Errorf("%s is not empty: choose another name, or another directory with --dir", dir)
	}
	var absent []string // the deepest first
	for at := dir; at != filepath.Dir(at); at = filepath.Dir(at) {
		if _, err := os.Lstat(at); errors.Is(err, fs.ErrNotExist) {
			absent = append(absent, at)
		}
	}
	err := os.MkdirAll(dir, 0o755)
	if err != nil {
		return fmt.Errorf("the project's directory: %w", err)
	}
	for name, b := range files {
		path := filepath.Join(dir, name)
		if err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, b, 0o644)); err != nil {
			break
		}
	}
	if err == nil && files[library.ArchiveName] != nil {
		_, err = library.Unpack(dir)
	}
	if err == nil {
		return nil
	}
	left, _ := os.ReadDir(dir) // all else in it is new
	for _, e := range slices.DeleteFunc(left, isPreparation) {
		_ = os.RemoveAll(filepath.Join(dir, e.Name()))
	}
	for _, made := range absent {
		_ = os.Remove(made)
	}
	return fmt.Errorf("write the project: %w", err)
}
