// Package replay makes a run in a testing/synctest bubble a function of a seed: the order of
// goroutines, selects, timers and maps, and all random numbers.
//
// Go has no setting for that. So the program of a simulated run is built with an overlay, in which
// a few lines of the installed standard library are changed and a few files are added. No installed
// file is touched, and no other program has the changes. Such a program must run with GOMAXPROCS=1.
//
// Read added/runtime_schedule.go.txt first, and then edits.go.
package replay

import (
	"embed"
	"encoding/json"
	"fmt"
	"go/version"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Tag is the build tag that must go with the overlay.
const Tag = "diarchy_replay"

//go:embed added
var added embed.FS

// Toolchain is an installation of Go. Its fields are named as 'go env' names them.
type Toolchain struct {
	GOROOT, GOVERSION, GOMODCACHE string
}

// FindToolchain returns the toolchain that the go command uses in a directory.
func FindToolchain(dir string) (Toolchain, error) {
	cmd := exec.Command("go", "env", "-json", "GOROOT", "GOVERSION", "GOMODCACHE")
	cmd.Dir = dir
	var t Toolchain
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &t)
	}
	if err != nil {
		return t, fmt.Errorf("asking 'go env' for the toolchain: %w", err)
	}
	t.GOVERSION, _, _ = strings.Cut(t.GOVERSION, " ") // experiments may follow
	return t, nil
}

// Overlay is what a go command needs to build with the overlay, besides [Tag].
type Overlay struct {
	Flags, Env []string
}

// cheapFlags make the build cheaper. It shares no package with other builds, since all depend on the
// runtime. With -trimpath, all checkouts share it, and a run does not depend on its checkout's path.
var cheapFlags = []string{"-trimpath", "-gcflags=all=-dwarf=false"}

// WriteOverlay writes the overlay's files into dir, which must last until the build has ended.
// It fails if the toolchain's source is not as expected.
func (t Toolchain) WriteOverlay(dir string) (Overlay, error) {
	texts, err := t.changedFiles()
	if err != nil {
		return Overlay{}, err
	}
	// The go command refuses to overlay files in the module cache, where it keeps the toolchains
	// that it has downloaded. It goes by their paths, so it accepts them through a link.
	var env []string
	root := t.GOROOT
	if inside, err := filepath.Rel(t.GOMODCACHE, root); err == nil && filepath.IsLocal(inside) {
		root = filepath.Join(dir, "goroot")
		if err := os.Symlink(t.GOROOT, root); err != nil {
			return Overlay{}, fmt.Errorf("linking to the downloaded toolchain: %w", err)
		}
		env = []string{"GOROOT=" + root, "GOTOOLCHAIN=local"}
	}
	replace := map[string]string{}
	for file, text := range texts {
		changed := filepath.Join(dir, strings.ReplaceAll(file, "/", "_"))
		if err := os.WriteFile(changed, []byte(text), 0o644); err != nil {
			return Overlay{}, err
		}
		replace[filepath.Join(root, "src", file)] = changed
	}
	list, _ := json.Marshal(map[string]any{"Replace": replace}) // only strings
	path := filepath.Join(dir, "overlay.json")
	return Overlay{Flags: append([]string{"-overlay=" + path}, cheapFlags...), Env: env}, os.WriteFile(path, list, 0o644)
}

// Command returns the path of the toolchain's own go command.
func (t Toolchain) Command() string { return filepath.Join(t.GOROOT, "bin", "go") }

// changedFiles returns the text of each changed or added file, by its path under GOROOT/src.
func (t Toolchain) changedFiles() (map[string]string, error) {
	own, ok := releaseEdits[version.Lang(t.GOVERSION)]
	if !ok {
		return nil, fmt.Errorf("the overlay supports %s, but this is %s", strings.Join(slices.Sorted(maps.Keys(releaseEdits)), " and "), t.GOVERSION)
	}
	texts := map[string]string{}
	for _, e := range slices.Concat(commonEdits, own) {
		if texts[e.file] == "" {
			text, err := os.ReadFile(filepath.Join(t.GOROOT, "src", e.file))
			if err != nil {
				return nil, fmt.Errorf("the overlay does not fit %s: %w", t.GOVERSION, err)
			}
			texts[e.file] = string(text)
		}
		if n := strings.Count(texts[e.file], e.anchor); n != e.count {
			return nil, fmt.Errorf("the overlay does not fit %s: %s has %q %d times, not %d", t.GOVERSION, e.file, e.anchor, n, e.count)
		}
		texts[e.file] = strings.ReplaceAll(texts[e.file], e.anchor, strings.Replace(e.replacement, "@", e.anchor, 1))
	}
	for file, source := range addedFiles {
		text, err := added.ReadFile(source)
		if err != nil {
			return nil, err
		}
		texts[file] = string(text)
	}
	return texts, nil
}
