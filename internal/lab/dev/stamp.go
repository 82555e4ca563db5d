package dev

import (
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// stamp returns a hash of the names, sizes and times of the project's files. It leaves out hidden ones, what
// tools write, and the run's own directory. It follows symbolic links, as a build does.
func (r *Run) stamp() uint64 {
	h := fnv.New64a()
	s := stamper{out: h, seen: map[string]bool{}}
	if home, err := filepath.EvalSymlinks(r.Dir); err == nil {
		s.seen[home] = true
	}
	for _, root := range r.Project.Paths {
		s.add(root)
	}
	return h.Sum64()
}

// A stamper describes files. It ignores errors, because an editor may be replacing a file.
type stamper struct {
	out io.Writer
	// seen has the real paths of directories, since links may form a circle.
	seen map[string]bool
}

func (s stamper) add(path string) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
	case info.IsDir():
		s.addDir(path)
	default:
		fmt.Fprintln(s.out, path, info.Size(), info.ModTime().UnixNano())
	}
}

func (s stamper) addDir(path string) {
	dir, err := filepath.EvalSymlinks(path)
	if err != nil || s.seen[dir] {
		return
	}
	s.seen[dir] = true
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		switch path := filepath.Join(dir, e.Name()); {
		case strings.HasPrefix(e.Name(), "."):
		case e.Type().IsRegular():
			s.add(path)
		case e.Name() == "node_modules":
			s.addLinked(path)
		case !isNoSource(path):
			s.add(path)
		}
	}
}

// addLinked adds the packages in node_modules that are links to the author's own, as 'npm link' and workspaces make them.
func (s stamper) addLinked(modules string) {
	entries, _ := os.ReadDir(modules)
	for _, e := range entries {
		switch path := filepath.Join(modules, e.Name()); {
		case e.IsDir() && strings.HasPrefix(e.Name(), "@"):
			s.addLinked(path)
		case e.Type()&os.ModeSymlink != 0:
			// pnpm links to its store inside node_modules.
			if target, _ := filepath.EvalSymlinks(path); !slices.Contains(strings.Split(filepath.ToSlash(target), "/"), "node_modules") {
				s.add(path)
			}
		}
	}
}

func isNoSource(dir string) bool {
	_, noEnvironment := os.Stat(filepath.Join(dir, "pyvenv.cfg"))
	return slices.Contains([]string{"__pycache__", "bin"}, filepath.Base(dir)) || noEnvironment == nil
}
