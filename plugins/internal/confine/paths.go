package confine

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// systemPaths returns what programs and their runtimes read. It names no whole /etc, /usr/local, /proc or /sys, which have
// secrets and other processes' command lines.
func systemPaths() []string {
	paths := []string{
		"/nix/store", "/gnu/store",
		"/etc/ld.so.cache", "/etc/ld.so.preload", "/etc/localtime", "/etc/timezone", "/etc/zoneinfo", "/etc/mime.types",
		"/etc/passwd", "/etc/group", "/etc/nsswitch.conf", // Python finds the user's packages by the home directory
		// Node does not start if OpenSSL's configuration exists, but is unreadable.
		"/etc/ssl/openssl.cnf", "/usr/local/ssl/openssl.cnf", "/etc/pki/tls/openssl.cnf", "/etc/pki/tls/openssl.d", "/etc/crypto-policies",
		"/dev/zero", "/dev/random", "/dev/urandom",
		// Runtimes size their heaps and thread pools by these.
		"/proc/cpuinfo", "/proc/meminfo", "/proc/stat", "/sys/devices/system/cpu", "/sys/fs/cgroup", "/sys/kernel/mm/transparent_hugepage",
	}
	for _, prefix := range []string{"/", "/usr", "/usr/local"} {
		for _, name := range []string{"bin", "lib", "lib64", "libexec", "share"} {
			paths = append(paths, filepath.Join(prefix, name))
		}
	}
	startup, _ := filepath.Glob("/etc/python3*/sitecustomize.py") // the pattern is valid
	return append(paths, startup...)
}

// readable is a set of paths without symbolic links.
type readable struct {
	files, dirs []string
	// listed are directories of which only the names can be read.
	listed []string
}

// readableOf applies Policy.Hide. Landlock can only allow, so a directory with something hidden in it is replaced by its
// other entries.
func readableOf(read, hide []string) (r readable) {
	read, hide = resolveAll(read), resolveAll(hide)
	for _, path := range slices.Clone(hide) {
		if dir := filepath.Dir(path); isFile(path) && !slices.Contains(read, dir) {
			hide = append(hide, dir)
		}
	}
	for _, path := range read {
		r.add(path, hide)
	}
	return r
}

func (r *readable) add(path string, hide []string) {
	info, err := os.Lstat(path)
	hiddenBelow := slices.DeleteFunc(slices.Clone(hide), func(hidden string) bool { return !isBelow(hidden, path) })
	switch {
	case err != nil, slices.Contains(hide, path):
	case info.Mode()&os.ModeSymlink != 0: // the rights of its target count
	case !info.IsDir():
		r.files = append(r.files, path)
	case len(hiddenBelow) == 0:
		r.dirs = append(r.dirs, path)
	default:
		// Python must list a directory to import from it. But that right extends to all directories below.
		if !slices.ContainsFunc(hiddenBelow, func(hidden string) bool { return !isFile(hidden) }) {
			r.listed = append(r.listed, path)
		}
		entries, _ := os.ReadDir(path) // what is missing stays out of reach
		for _, e := range entries {
			r.add(filepath.Join(path, e.Name()), hiddenBelow)
		}
	}
}

func isFile(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && !info.IsDir()
}

func isBelow(path, dir string) bool {
	const separator = string(filepath.Separator)
	return path != dir && strings.HasPrefix(path, strings.TrimSuffix(dir, separator)+separator)
}

func resolveAll(paths []string) (resolved []string) {
	for _, path := range paths {
		if abs, err := filepath.Abs(path); err == nil && path != "" {
			resolved = append(resolved, resolve(abs))
		}
	}
	slices.Sort(resolved)
	return slices.Compact(resolved)
}

// resolve follows the symbolic links in as much of an absolute path as exists.
func resolve(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	if dir := filepath.Dir(path); dir != path {
		return filepath.Join(resolve(dir), filepath.Base(path))
	}
	return path
}
