package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

// synced returns the directories, relative to root, that are synced while f runs.
func synced(t *testing.T, root string, f func() error) []string {
	t.Helper()
	var dirs []string
	stop := Watch(func(dir string) {
		rel, err := filepath.Rel(root, dir)
		if err != nil {
			t.Error(err)
		}
		dirs = append(dirs, filepath.ToSlash(rel))
	})
	defer stop()
	if err := f(); err != nil {
		t.Fatal(err)
	}
	return dirs
}

func TestMkdirAllSyncsTheParentOfEachNewDirectory(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "a", "b")
	got := synced(t, root, func() error { return MkdirAll(dir, 0o700) })
	if want := []string{"..", ".", "a"}; !reflect.DeepEqual(got, want) {
		t.Errorf("synced %q, want %q", got, want)
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		t.Error(info, err)
	}
	// MkdirAll must also sync the name of an existing directory, because the process that
	// created the directory may have ended before it synced the name.
	got = synced(t, root, func() error { return MkdirAll(dir, 0o700) })
	if want := []string{"a"}; !reflect.DeepEqual(got, want) {
		t.Errorf("for a directory that exists: synced %q, want %q", got, want)
	}
}

func TestMkdirAllOverAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{file, filepath.Join(file, "below")} {
		if err := MkdirAll(dir, 0o700); err == nil {
			t.Errorf("%s: no error", dir)
		}
	}
}

func TestWriteFileReplacesTheContent(t *testing.T) {
	root := t.TempDir()
	path := filepath.Join(root, "file")
	for _, content := range []string{"old and longer", "new"} {
		got := synced(t, root, func() error { return WriteFile(path, []byte(content), 0o600) })
		if want := []string{"."}; !reflect.DeepEqual(got, want) {
			t.Errorf("synced %q, want %q", got, want)
		}
		if b, err := os.ReadFile(path); err != nil || string(b) != content {
			t.Errorf("%q, %v", b, err)
		}
	}
	if entries, err := os.ReadDir(root); err != nil || len(entries) != 1 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
}

// After a failed WriteFile, the old file is unchanged and no temporary file is left.
func TestWriteFileFails(t *testing.T) {
	root := t.TempDir()
	path := filepath.Join(root, "directory")
	if err := os.Mkdir(path, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := WriteFile(path, []byte("x"), 0o600); err == nil {
		t.Error("a directory was replaced")
	}
	if err := WriteFile(filepath.Join(root, "none", "file"), nil, 0o600); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("in a directory that does not exist: %v", err)
	}
	if entries, err := os.ReadDir(root); err != nil || len(entries) != 1 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
}
