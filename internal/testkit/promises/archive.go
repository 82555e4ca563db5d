package promises

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// Releases returns the name of each release, the oldest first.
func Releases(t testing.TB) []string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir(t), "releases.txt"))
	if err != nil || len(b) == 0 {
		t.Fatalf("no release in testdata (%v)", err)
	}
	return strings.Fields(string(b))
}

// Newest returns the newest release, as a list.
func Newest(t testing.TB) []string {
	all := Releases(t)
	return all[len(all)-1:]
}

// Earlier returns the releases before the newest.
func Earlier(t testing.TB) []string {
	all := Releases(t)
	return all[:len(all)-1]
}

// BuildPrevious builds the diarchy program of the previous release, from its source in the directory "source" below dir.
// With -trimpath the go command finds its packages in the cache, although their directory is new each time. With
// 'go run' it finds the linked program there too.
func BuildPrevious(t *testing.T, dir string) string {
	t.Helper()
	source, program := filepath.Join(dir, "source"), filepath.Join(dir, "released")
	checkOutPrevious(t, source)
	build := exec.Command("go", "run", "-trimpath", "-ldflags=-s -w", "-exec", "cp", "./cmd/diarchy", program)
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the previous release: %v\n%s", err, out)
	}
	return program
}

// checkOutPrevious writes the files of the previous release to a new directory.
func checkOutPrevious(t *testing.T, to string) {
	t.Helper()
	commit := Newest(t)[0]
	if err := exec.Command("git", "cat-file", "-e", commit+"^{tree}").Run(); err != nil {
		t.Skipf("needs git and the history up to commit %s (%v)", commit, err)
	}
	const script = `mkdir "$2"
		git -C "$(git rev-parse --show-toplevel)" archive "$1" | tar -x -C "$2"`
	if out, err := exec.Command("sh", "-ec", script, "sh", commit, to).CombinedOutput(); err != nil {
		t.Fatalf("check out commit %s: %v\n%s", commit, err, out)
	}
}

// firstWithPackages is the first release with packages for Python and TypeScript.
const firstWithPackages = "693cd2f5"

// WithPackages runs a subtest for each release that has packages for Python and TypeScript, or only for the
// newest. The subtest gets a directory with that release's sdks/ and its queues in examples/.
func WithPackages(t *testing.T, onlyNewest bool, test func(t *testing.T, root string)) {
	releases := Releases(t)
	from := slices.Index(releases, firstWithPackages)
	if onlyNewest {
		from = len(releases) - 1
	}
	for _, release := range releases[from:] {
		t.Run(release, func(t *testing.T) {
			root := t.TempDir()
			Unpack(t, "sdks-"+release, root)
			test(t, root)
		})
	}
}

// Unpack writes the files of an archive in testdata to a directory.
func Unpack(t testing.TB, archive, to string) {
	t.Helper()
	f, err := os.Open(filepath.Join(dir(t), archive+".tar.zst"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := zstd.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err == nil {
			err = unpack(r, h, filepath.Join(to, filepath.FromSlash(h.Name)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func unpack(r io.Reader, h *tar.Header, path string) error {
	if h.FileInfo().IsDir() {
		return os.MkdirAll(path, 0o700)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600|h.FileInfo().Mode()&0o100)
	if err != nil {
		return err
	}
	return errors.Join(writeSparse(f, r, h.Size), f.Close())
}

// writeSparse writes a file without its blocks of zeros. This saves disk space, because log
// files of 64 MiB contain only a few entries, and zeros after them.
func writeSparse(f *os.File, r io.Reader, size int64) error {
	block, zeros := make([]byte, 64<<10), make([]byte, 64<<10)
	for at := int64(0); at < size; {
		n, err := io.ReadFull(r, block[:min(int64(len(block)), size-at)])
		if err != nil {
			return err
		}
		if !bytes.Equal(block[:n], zeros[:n]) {
			if _, err := f.WriteAt(block[:n], at); err != nil {
				return err
			}
		}
		at += int64(n)
	}
	return f.Truncate(size)
}
