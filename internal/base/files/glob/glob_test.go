package glob

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestDirectoryIsNoPattern(t *testing.T) {
	for _, name := range []string{"orders", "orders [2]", "orders [2"} {
		dir := filepath.Join(t.TempDir(), name)
		want := []string{filepath.Join(dir, "n1", "data"), filepath.Join(dir, "n2", "data")}
		for _, path := range append(want, filepath.Join(dir, "other", "data")) {
			if err := os.MkdirAll(path, 0o755); err != nil {
				t.Fatal(err)
			}
		}
		if got := In(dir, "n*/data"); !slices.Equal(got, want) {
			t.Errorf("found %q, want %q", got, want)
		}
		t.Chdir(dir)
		if got := In("", "n*"); !slices.Equal(got, []string{"n1", "n2"}) {
			t.Errorf("in the working directory: found %q", got)
		}
	}
}
