package scaffold

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/app/library"
)

// An origin describes where a project gets Diarchy from.
type origin struct {
	mod, sum []byte // Diarchy's go.mod and go.sum
	version  string // the version to require
	// replace is the directory that replaces this version, "" for none.
	replace string
	// archive is the content of the project's archive of Diarchy, nil for none.
	archive []byte
	// readme explains how to get Diarchy from elsewhere. It is added to README.md.
	readme string
}

// originOf chooses the first available of these: the requested checkout; the published version that this program was
// installed from, or that of its release; an archive of the source in this program.
// A project with a checkout builds on one computer only.
func originOf(o Options) (origin, error) {
	if o.Source != "" {
		return givenCheckout(o.Source)
	}
	if version, installed := builtFrom(); installed || o.Version != "" {
		if found, err := published(cmp.Or(version, o.Version)); err == nil {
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

Diarchy comes from a checkout, whose directory ` + "`go.mod`" + ` names. So the project builds only on this computer. To make it build anywhere:

    go mod edit -dropreplace ` + diarchy + `
    diarchy plugin renew .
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

func isDiarchy(dir string) bool {
	mod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	return err == nil && strings.HasPrefix(string(mod), "module "+diarchy+"\n")
}

const carriedReadme = `
## go.mod

` + "`" + library.ArchiveName + "`" + ` has the parts of Diarchy that this project needs. Commit it. ` + "`go.mod`" + ` uses it from ` + "`.diarchy/`" + `, which Git ignores.
` + "`make`" + ` and the ` + "`diarchy`" + ` commands unpack it there. To run ` + "`go`" + ` first, in a new clone or after the archive has changed:

    tar -xzf ` + library.ArchiveName + `

` + "`diarchy plugin renew .`" + ` replaces the archive with that of your ` + "`diarchy`" + ` binary. To use a checkout of Diarchy instead:

    go mod edit -replace ` + diarchy + `=PATH/TO/CHECKOUT
    go mod tidy
`

// carried returns the origin for a project with its own archive of Diarchy. The argument "module" is
// Diarchy's source code, which is embedded in this program.
func carried(module fs.FS) (origin, error) {
	found, err := moduleIn(module)
	if err != nil {
		return origin{}, err
	}
	a, err := library.ArchiveOf(module)
	found.replace, found.readme, found.archive = a.Dir(), carriedReadme, a.Bytes()
	return found, err
}
