package library

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
)

// GoEnv returns the environment for a go command in a project's directory. Call the function when the command has ended.
//
// A go.work above the project would break the command in two ways: if it does not list the project, and if another of its
// modules has its own copy of the library. The command then ignores that file, or gets a copy that selects this project's library.
func GoEnv(ctx context.Context, dir string) (env []string, release func(), err error) {
	ask := exec.CommandContext(ctx, "go", "env", "GOWORK")
	ask.Dir = dir
	out, _ := ask.Output() // the caller's command reports a broken toolchain
	env, release = os.Environ(), func() {}
	file, project := strings.TrimSpace(string(out)), moduleRoot(dir)
	text, readErr := os.ReadFile(file)
	work, parseErr := modfile.ParseWork(file, text, nil)
	mod, modErr := readMod(project)
	if readErr != nil || parseErr != nil || modErr != nil { // there is no workspace, or the go command reports the error
		return env, release, nil
	}
	root := filepath.Dir(file)
	if !slices.ContainsFunc(work.Use, func(u *modfile.Use) bool { return isSameDir(below(root, u.Path), project) }) {
		return append(env, "GOWORK=off"), release, nil
	}
	if !isUnpackedDir(replacement(mod)) {
		return env, release, nil
	}
	temp, err := os.MkdirTemp("", "diarchy-work-")
	if err != nil {
		return nil, nil, err
	}
	release = func() { _ = os.RemoveAll(temp) }
	if err := copyWorkspace(work, root, below(project, replacement(mod)), temp); err != nil {
		release()
		return nil, nil, fmt.Errorf("copy %s: %w", file, err)
	}
	return append(env, "GOWORK="+filepath.Join(temp, "go.work")), release, nil
}

// copyWorkspace writes the go.work of the directory "root" into another one, with the library in a given directory.
func copyWorkspace(work *modfile.WorkFile, root, library, into string) error {
	var uses []*modfile.Use
	for _, u := range work.Use {
		uses = append(uses, &modfile.Use{Path: below(root, u.Path)})
	}
	work.SetUse(nil) // in one step, a path that stays the same would be listed twice
	work.Cleanup()
	work.SetUse(uses)
	for _, r := range slices.Clone(work.Replace) {
		if modfile.IsDirectoryPath(r.New.Path) {
			if err := work.AddReplace(r.Old.Path, r.Old.Version, below(root, r.New.Path), ""); err != nil {
				return err
			}
		}
	}
	if !slices.ContainsFunc(work.Use, func(u *modfile.Use) bool { return isLibrary(u.Path) }) {
		if err := work.AddReplace(module, "", library, ""); err != nil {
			return err
		}
	}
	work.Cleanup()
	if sums, err := os.ReadFile(filepath.Join(root, "go.work.sum")); err == nil {
		if err := os.WriteFile(filepath.Join(into, "go.work.sum"), sums, 0o600); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(into, "go.work"), modfile.Format(work.Syntax), 0o600)
}

// isLibrary reports whether a directory is a checkout of Diarchy, which a workspace may use in place of any copy.
func isLibrary(dir string) bool {
	text, _ := os.ReadFile(filepath.Join(dir, "go.mod"))
	return modfile.ModulePath(text) == module
}

func below(root, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(root, path)
}

func isSameDir(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}
