//go:build unix

package plugins_test

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/diarchy/diarchy/plugins"
)

func TestProcessDescribesItsBuild(t *testing.T) {
	s, dir := role(t, "kv"), t.TempDir()
	script := "#!/bin/sh\nexec '" + s.Path + "' \"$@\"\n"
	s.Path, s.Files = filepath.Join(dir, "plugin"), map[string]string{"fees": ""}
	sums := map[string]bool{}
	for _, fees := range []string{"1", "2"} {
		for path, content := range map[string]string{s.Path: script, filepath.Join(dir, "fees"): fees} {
			if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		_, f := factoryWith(t, plugins.Options{Specs: []plugins.Spec{s}})
		m, err := f(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		o, err := m.Open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if p := o.Process; p.Interpreter != runtime.Version() || p.FilesSHA256 == "" || sums[p.FilesSHA256] {
			t.Errorf("%+v", p)
		}
		sums[o.Process.FilesSHA256] = true
	}
}
