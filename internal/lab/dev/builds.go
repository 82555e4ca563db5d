package dev

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
)

// buildsKept is how many builds stay, the newest ones, beside those that Prune must keep.
const buildsKept = 8

// Builds are the builds of the user's plugin that a run's directory keeps. A group's log must be executed by
// the program that has written it, and that of an edited project no longer exists anywhere else.
//
// Each build is a directory with the program and its other files, and never changes. The directory's name is the
// label of its plugin block: NAME for the first build, and NAME@CHECKSUM for later ones.
type Builds struct{ dir string }

// OpenBuilds opens the builds in a run's directory.
func OpenBuilds(home string) (*Builds, error) {
	b := &Builds{filepath.Join(home, "builds")}
	if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the directory for the plugin's builds: %w", err)
	}
	// Old data has one program there, with the label NAME.
	if old, _ := os.ReadDir(filepath.Join(home, "plugin")); len(old) == 1 && !b.Has(old[0].Name()) {
		if err := os.Rename(filepath.Join(home, "plugin"), filepath.Join(b.dir, old[0].Name())); err != nil {
			return nil, fmt.Errorf("keep the plugin's last build: %w", err)
		}
	}
	return b, nil
}

// Has reports whether there is a build with this label.
func (b *Builds) Has(label string) bool {
	_, err := os.Stat(filepath.Join(b.dir, label))
	return err == nil
}

// Add keeps a copy of a program, and of files relative to its directory. It returns the label, which
// is the same for the same content.
func (b *Builds) Add(name, program string, files []string) (label string, err error) {
	fresh := filepath.Join(b.dir, ".new")
	_ = os.RemoveAll(fresh) // a run that was killed may have left it
	defer os.RemoveAll(fresh)
	if err := errors.Join(copyFile(filepath.Join(fresh, name), program), CopyFiles(fresh, filepath.Dir(program), files)); err != nil {
		return "", fmt.Errorf("keep a copy of the plugin: %w", err)
	}
	sums, err := checksumsIn(fresh)
	if err != nil {
		return "", err
	}
	label = name
	if first, _ := checksumsIn(filepath.Join(b.dir, name)); b.Has(name) && !slices.Equal(first, sums) {
		label = fmt.Sprintf("%s@%.6x", name, sha256.Sum256(fmt.Append(nil, sums)))
	}
	if !b.Has(label) {
		err = os.Rename(fresh, filepath.Join(b.dir, label))
	}
	return label, errors.Join(err, os.Chtimes(filepath.Join(b.dir, label), time.Time{}, time.Now()))
}

// Blocks returns the plugin blocks of all builds.
func (b *Builds) Blocks() (text string, err error) {
	labels, err := b.newestFirst()
	for _, label := range labels {
		name, _, _ := strings.Cut(label, "@")
		sums, err := checksumsIn(filepath.Join(b.dir, label))
		if err != nil {
			return "", err
		}
		var sum string
		var files []string
		for _, f := range sums {
			if f.name == name {
				sum = f.sum
			} else {
				files = append(files, Quote(f.name)+" = "+Quote(f.sum))
			}
		}
		text += PluginBlock(label, filepath.Join(b.dir, label, name), sum, files)
	}
	return text, err
}

// Prune removes old builds. It keeps those with the given labels, and the first one, which NAME means.
func (b *Builds) Prune(inUse ...string) error {
	labels, err := b.newestFirst()
	for _, label := range labels[min(len(labels), buildsKept):] {
		if strings.Contains(label, "@") && !slices.Contains(inUse, label) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(b.dir, label)))
		}
	}
	return err
}

func (b *Builds) newestFirst() (labels []string, err error) {
	entries, err := os.ReadDir(b.dir)
	added := map[string]time.Time{}
	for _, e := range entries {
		if info, err := e.Info(); err == nil && e.IsDir() && e.Name()[0] != '.' {
			labels, added[e.Name()] = append(labels, e.Name()), info.ModTime()
		}
	}
	slices.SortStableFunc(labels, func(x, y string) int { return added[y].Compare(added[x]) })
	return labels, err
}

type fileSum struct{ name, sum string }

// checksumsIn returns the checksums of all files below a directory, ordered by their names.
func checksumsIn(dir string) (sums []fileSum, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		sum, err := filehash.SHA256(filepath.Join(dir, name))
		sums = append(sums, fileSum{name, sum})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the build in %s: %w", dir, err)
	}
	return sums, nil
}

// CopyFiles copies files from one directory to another. Their names are relative to both.
func CopyFiles(to, from string, names []string) error {
	for _, name := range names {
		if !filepath.IsLocal(name) {
			return fmt.Errorf("%s: expected a relative path below %s", name, from)
		}
		if err := copyFile(filepath.Join(to, name), filepath.Join(from, name)); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(to, from string) error {
	content, err := os.ReadFile(from)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o700)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(to, content, 0o700)
}

// PluginBlock formats a plugin block of a node's configuration. Each element of the argument
// "files" has the form `"name" = "checksum"`.
func PluginBlock(label, path, sum string, files []string, args ...string) string {
	quoted := []string{}
	for _, a := range args {
		quoted = append(quoted, Quote(a))
	}
	return fmt.Sprintf("plugin %s {\n  path   = %s\n  sha256 = %s\n  args   = [%s]\n  files  = { %s }\n}\n",
		Quote(label), Quote(path), Quote(sum), strings.Join(quoted, ", "), strings.Join(files, ", "))
}
