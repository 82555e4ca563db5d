//go:build unix

package configtext

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestDataDirInAVolume(t *testing.T) {
	for name, c := range map[string]struct {
		mode       os.FileMode
		data       []string
		file, want string
	}{
		"a new private volume":          {0o700, nil, "node", "."},
		"a new open volume":             {0o777, nil, "node", "node"},
		"data in the root":              {0o700, []string{"node.json"}, "node", "."},
		"data in an open root":          {0o777, []string{"node.json"}, "node", "."},
		"replicas without node.json":    {0o777, []string{"groups/g"}, "node", "."},
		"a volume that was closed":      {0o700, []string{"node/node.json"}, "node", "node"},
		"data in both":                  {0o700, []string{"node.json", "node/node.json"}, "node", "."},
		"the file names another place":  {0o777, nil, "../other", "."},
		"the file names the root again": {0o777, nil, ".", "."},
	} {
		root, file := t.TempDir(), filepath.Join(t.TempDir(), "node.hcl")
		err := errors.Join(os.Chmod(root, c.mode), os.WriteFile(file, []byte(`data_dir = "`+filepath.Join(root, c.file)+`"`), 0o600))
		for _, f := range c.data {
			f = filepath.Join(root, f)
			err = errors.Join(err, os.MkdirAll(filepath.Dir(f), 0o700), os.WriteFile(f, nil, 0o600))
		}
		got, problems := Load(Sources{Paths: []string{file}, Environ: []string{"DIARCHY_DATA_DIR=" + root}})
		if err = errors.Join(err, problems.Err()); err != nil || got.DataDir != filepath.Join(root, c.want) {
			t.Errorf("%s: %s in the volume %s, expected %q: %v", name, got.DataDir, root, c.want, err)
		}
		if warned := len(problems.Warnings()) > 0; warned != (name == "data in both") {
			t.Errorf("%s: warnings: %v", name, problems)
		}
	}
}
