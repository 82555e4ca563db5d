package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"
)

func TestABuildTakesTheFilesAndBranchesOfMacOS(t *testing.T) {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.mod":      "module m\ngo 1.26\n",
		"main.go":     "package main\nimport \"runtime\"\nfunc main() { println(a, b, runtime.GOOS == \"darwin\") }\n",
		"a_linux.go":  "package main\nconst a, b = 0, 0\n",
		"a_darwin.go": "package main\nconst a = 1\n",
		"b_other.go":  "//go:build !linux\n\npackage main\nconst b = 2\n",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	root, dir := t.TempDir(), t.TempDir()
	if err := os.CopyFS(root, files); err != nil {
		t.Fatal(err)
	}
	if err := write(root, dir); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("go", "run", "-overlay", filepath.Join(dir, "overlay.json"), ".")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "1 2 true\n" {
		t.Errorf("%v, and the output\n%s", err, out)
	}
}
