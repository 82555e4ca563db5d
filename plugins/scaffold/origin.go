package scaffold

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"time"
)

// An origin describes where a project gets Diarchy from.
type origin struct {
	mod, sum []byte // Diarchy's go.mod and go.sum
	version  string // the version to require
	// replace is the directory that replaces this version, "" for none.
	replace string
	// copied holds the files of Diarchy that are copied into the project, by path.
	copied map[string][]byte
	// readme explains how to get Diarchy from elsewhere. It is added to README.md.
	readme string
}

// copyDir is the project's directory for its copy of Diarchy.
const copyDir = "diarchy"

// originOf chooses the first available of these: the requested checkout; the published
// version that this program was installed from; the checkout that it was built from;
// the published version of its release; the copy of the source in this program.
func originOf(o Options) (origin, error) {
	if o.Source != "" {
		return givenCheckout(o.Source)
	}
	version, installed := builtFrom()
	if !installed {
		if dir := ownCheckout(); dir != "" {
			return checkout(dir)
		}
		version = cmp.Or(version, o.Version)
	}
	if version != "" {
		if found, err := published(version); err == nil {
			return found, nil
		}
	}
	return carried(o.Module)
}

// builtFrom returns the version of Diarchy that the go command recorded in this
// program, "" for none. installed reports whether the program was built from a
// published module.
func builtFrom() (version string, installed bool) {
	info, ok := debug.ReadBuildInfo()
	if !ok || info.Main.Path != diarchy || !strings.HasPrefix(info.Main.Version, "v") || strings.HasSuffix(info.Main.Version, "+dirty") {
		return "", false
	}
	return info.Main.Version, info.Main.Sum != ""
}

// fetchTimeout is the time limit for downloading a version.
const fetchTimeout = time.Minute

// The function "published" downloads a version with the go command, from the configured
// module proxy.
func published(version string) (origin, error) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", "mod", "download", "-json", diarchy+"@"+version)
	cmd.Dir = os.TempDir() // outside any module
	cmd.Env = append(os.Environ(), "GOWORK=off")
	out, err := cmd.Output()
	if err != nil {
		return origin{}, fmt.Errorf("download %s@%s: %w", diarchy, version, err)
	}
	var m struct{ Version, Dir, Sum, GoModSum string }
	if err := json.Unmarshal(out, &m); err != nil {
		return origin{}, fmt.Errorf("download %s@%s: %w", diarchy, version, err)
	}
	found, err := moduleIn(os.DirFS(m.Dir))
	found.version = m.Version
	found.sum = fmt.Appendf(found.sum, "%s %s %s\n%[1]s %[2]s/go.mod %[4]s\n", diarchy, m.Version, m.Sum, m.GoModSum)
	return found, err
}

// moduleIn reads Diarchy's go.mod and go.sum.
func moduleIn(source fs.FS) (origin, error) {
	mod, err := fs.ReadFile(source, "go.mod")
	if err != nil {
		return origin{}, fmt.Errorf("read Diarchy's own module: %w", err)
	}
	sum, err := fs.ReadFile(source, "go.sum")
	if err != nil {
		return origin{}, fmt.Errorf("read Diarchy's own module: %w", err)
	}
	return origin{mod: mod, sum: sum, version: "v0.0.0"}, nil
}

const checkoutReadme = `
## go.mod

Diarchy comes from the checkout with which this project was created; ` + "`go.mod`" + ` names its directory. To build the project on
another computer, either run ` + "`go mod vendor`" + ` and copy the project with the new directory ` + "`vendor/`" + `, or name a checkout there:
` + toCheckout

const toCheckout = `
1. ` + "`go mod edit -replace " + diarchy + "=PATH/TO/CHECKOUT`" + `
2. ` + "`go mod tidy`" + `
`

// checkout returns the origin for a project that uses the checkout of Diarchy in dir.
func checkout(dir string) (origin, error) {
	found, err := moduleIn(os.DirFS(dir))
	found.replace, found.readme = dir, checkoutReadme
	return found, err
}

func givenCheckout(dir string) (origin, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return origin{}, err
	}
	if !isDiarchy(dir) {
		return origin{}, fmt.Errorf("%s is not a checkout of Diarchy: its go.mod must begin with 'module %s'", dir, diarchy)
	}
	return checkout(dir)
}

// ownCheckout returns the checkout that this program was built from, "" if it is
// unknown or no longer there.
func ownCheckout() string {
	_, file, _, _ := runtime.Caller(0)
	dir := filepath.Join(filepath.Dir(file), "..", "..")
	if !filepath.IsAbs(dir) || !isDiarchy(dir) {
		return ""
	}
	return dir
}

func isDiarchy(dir string) bool {
	mod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	return err == nil && strings.HasPrefix(string(mod), "module "+diarchy+"\n")
}

const carriedReadme = `
## go.mod

` + "`" + copyDir + "/`" + ` is a copy of the parts of Diarchy that this project needs, because no published version was available when the
project was created. It builds on any computer. To use a checkout of Diarchy instead, remove the directory and run:
` + toCheckout

// carried returns the origin for a project with its own copy of Diarchy. The argument "module" is
// Diarchy's source code, which is embedded in this program.
func carried(module fs.FS) (origin, error) {
	if module == nil {
		return origin{}, errors.New("found neither a published version of Diarchy nor the checkout that this program was built from: name a checkout with --source DIR")
	}
	found, err := moduleIn(module)
	if err != nil {
		return origin{}, err
	}
	found.replace, found.readme, found.copied = "./"+copyDir, carriedReadme, map[string][]byte{}
	err = fs.WalkDir(module, ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || strings.HasSuffix(path, "_test.go") {
			return err
		}
		found.copied[filepath.Join(copyDir, filepath.FromSlash(path))], err = fs.ReadFile(module, path)
		return err
	})
	return found, err
}
