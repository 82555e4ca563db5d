package library

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// ArchiveName is the file that a project in Go commits. Extracting it with tar has the same result as [Unpack].
	ArchiveName = "diarchy-sdk.tar.gz"
	// unpackedDir has one directory for each library, named after its checksum. So after a pull has changed the archive,
	// the go command misses the directory in go.mod, and does not build with the former library.
	unpackedDir = ".diarchy"
	// archiveBytesMax limits an archive after decompression. It is about ten times the library's size.
	archiveBytesMax = 64 << 20
)

// ignoreAll is the .gitignore of a directory that stays out of Git, whatever the project's own .gitignore says.
const ignoreAll = "*\n"

// An Archive is the library for Go, by paths within its module.
type Archive map[string][]byte

// ArchiveOf returns the library in the source of the module's root package.
func ArchiveOf(source fs.FS) (Archive, error) {
	a := Archive{}
	err := fs.WalkDir(source, ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && !strings.HasSuffix(name, "_test.go") {
			a[name], err = fs.ReadFile(source, name)
		}
		return err
	})
	return a, err
}

// Dir returns the directory for the replace directive in go.mod. It depends only on the files, not on their compression.
func (a Archive) Dir() string {
	sum := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(a)) {
		fmt.Fprintf(sum, "%q %d\n%s", name, len(a[name]), a[name])
	}
	return fmt.Sprintf("./%s/%x", unpackedDir, sum.Sum(nil)[:8])
}

// Bytes returns the content of the file [ArchiveName]. It has no times and no owners.
func (a Archive) Bytes() []byte {
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	w := tar.NewWriter(compressed)
	add := func(name string, content []byte) { // a buffer cannot fail
		_ = w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o444, Size: int64(len(content))})
		_, _ = w.Write(content)
	}
	add(unpackedDir+"/.gitignore", []byte(ignoreAll))
	dir := a.Dir()
	for _, name := range slices.Sorted(maps.Keys(a)) {
		add(path.Join(dir, name), a[name])
	}
	_, _ = w.Close(), compressed.Close()
	return out.Bytes()
}

// readArchive returns a project's archive, which must have the library of a directory.
func readArchive(project, dir string) (Archive, error) {
	f, err := os.Open(filepath.Join(project, ArchiveName))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		return nil, fmt.Errorf("%s is corrupt: %w", f.Name(), err)
	}
	a, r := Archive{}, tar.NewReader(io.LimitReader(plain, archiveBytesMax))
	for left := int64(archiveBytesMax); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("%s is corrupt: %w", f.Name(), err)
		}
		name, inside := strings.CutPrefix(h.Name, path.Clean(dir)+"/")
		if !inside {
			continue
		}
		left -= h.Size // a sparse file is larger than its bytes in the archive
		if h.Typeflag != tar.TypeReg || !filepath.IsLocal(name) || left < 0 {
			return nil, fmt.Errorf("%s is corrupt: it has the entry %.200q", f.Name(), h.Name)
		}
		if a[name], err = io.ReadAll(r); err != nil {
			return nil, fmt.Errorf("%s is corrupt: %w", f.Name(), err)
		}
	}
	if a.Dir() != "./"+path.Clean(dir) {
		return nil, fmt.Errorf("%s does not have the library %s, which go.mod names", f.Name(), dir)
	}
	return a, nil
}

// isUnpackedIn reports whether a directory has exactly the library. Hidden files do not count, as for the go command.
func (a Archive) isUnpackedIn(dir string) bool {
	found := 0
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		want, listed := a[name]
		if !listed && strings.HasPrefix(e.Name(), ".") {
			return nil
		}
		if have, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !listed || !bytes.Equal(have, want) {
			return fs.ErrInvalid
		}
		found++
		return nil
	})
	return err == nil && found == len(a)
}

// unpack gives a project the library's directory, whole or not at all. If that was edited, it is kept beside the new one,
// and the warning says where.
func (a Archive) unpack(project string) (warning string, _ error) {
	dir := filepath.Join(project, a.Dir())
	if a.isUnpackedIn(dir) {
		return "", nil
	}
	parent := filepath.Dir(dir)
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return "", err
	}
	if ignore := filepath.Join(parent, ".gitignore"); !exists(ignore) {
		if err := os.WriteFile(ignore, []byte(ignoreAll), 0o644); err != nil {
			return "", err
		}
	}
	aside, err := os.MkdirTemp(parent, "edited-")
	if err != nil {
		return "", err
	}
	staged := filepath.Join(aside, "new")
	defer os.Remove(aside) // only if it is empty
	defer os.RemoveAll(staged)
	if err := writeFiles(staged, a, 0o444); err != nil {
		return "", err
	}
	if exists(dir) && !a.isUnpackedIn(dir) {
		kept := filepath.Join(aside, filepath.Base(dir))
		if err := os.Rename(dir, kept); err == nil {
			warning = fmt.Sprintf("warning: %s was edited or incomplete: moved it to %s, and unpacked the SDK again", dir, kept)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	if err := os.Rename(staged, dir); err != nil && !a.isUnpackedIn(dir) { // another command may have been first
		return "", err
	}
	return warning, nil
}

func writeFiles(dir string, files map[string][]byte, mode fs.FileMode) error {
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, mode)); err != nil {
			return err
		}
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
