package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/sdks/python"
)

func TestPluginNewTakesAPath_extended(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("My Shop/.git", 0o700); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	for path, name := range map[string]string{"src/deep/orders": "orders", "./seats/": "seats", "My Shop/.": "my-shop"} {
		code := run([]string{"plugin", "new", path, "--lang", "python"}, stdio{out: &out, err: &out})
		if _, err := os.Stat(filepath.Join(path, "machine.py")); code != exitDone || err != nil || python.Name(path) != name {
			t.Errorf("%s: exit %d, %v, the name %q:\n%s", path, code, err, python.Name(path), &out)
		}
	}
	if code := run([]string{"plugin", "new", "a/b", "--dir", "c"}, stdio{out: &out, err: &out}); code != exitUsage {
		t.Errorf("two paths: exit %d", code)
	}
}
