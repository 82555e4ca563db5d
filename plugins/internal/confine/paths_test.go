//go:build unix

package confine

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func writeFiles(t *testing.T, dir string, names ...string) {
	for _, name := range names {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(name), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestHiddenPathsAreLeftOut(t *testing.T) {
	root := resolve(t.TempDir())
	writeFiles(t, root, "app/module", "app/token", "app/data/log", "app/data/venv/module", "app/database/file", "app/tls/key", "app/tls/key.old")
	if err := errors.Join(os.Symlink("app", root+"/alias"), os.Symlink("token", root+"/app/link")); err != nil {
		t.Fatal(err)
	}
	paths := func(names string) (paths []string) {
		for name := range strings.FieldsSeq(names) {
			paths = append(paths, filepath.Join(root, name))
		}
		return paths
	}
	for _, c := range []struct{ read, hide, files, dirs, listed string }{
		{read: "app missing", dirs: "app"},
		{read: "alias", dirs: "app"},
		{read: "app", hide: "app"},
		{read: "app", hide: "app/token", files: "app/module", dirs: "app/data app/database app/tls", listed: "app"},
		{read: "app", hide: "alias/link", files: "app/module", dirs: "app/data app/database app/tls", listed: "app"},
		{read: "app", hide: "app/data app/tls/key", files: "app/module app/token", dirs: "app/database"},
		{read: "app/data/venv", hide: "app/data", dirs: "app/data/venv"},
		{read: "app/tls", hide: "alias/tls/not/yet", files: "app/tls/key app/tls/key.old"},
		{read: "app/token", hide: "app/token"},
	} {
		got := readableOf(paths(c.read), append(paths(c.hide), ""))
		if !slices.Equal(got.files, paths(c.files)) || !slices.Equal(got.dirs, paths(c.dirs)) || !slices.Equal(got.listed, paths(c.listed)) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestSystemPathsHaveNoConfiguration(t *testing.T) {
	for _, secret := range []string{"/etc/diarchy/token", "/etc/ssl/private/key", "/usr/local/etc/token", "/usr/local/var/data", "/var/lib/diarchy", "/run/secrets/token", "/proc/1/cmdline"} {
		if slices.ContainsFunc(systemPaths(), func(path string) bool { return isBelow(secret, path) }) {
			t.Errorf("%s is readable", secret)
		}
	}
}
