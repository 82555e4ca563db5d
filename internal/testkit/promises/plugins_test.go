package promises

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/plugins"
)

// sdk are the packages of Diarchy that a plugin needs.
var sdk = []string{"fsm", "plugins/fsmpb", "plugins/internal/wire", "plugins/sdk"}

// sdkParts are the internal packages that the SDK of some release imports.
var sdkParts = []string{"internal/pipeline", "internal/portion", "internal/base/flow/pipeline", "internal/machine/portion"}

func TestReleasedPluginRuns_extended(t *testing.T)    { pluginsRun(t, Newest(t)) }
func TestEarlierReleasedPluginsRun_long(t *testing.T) { pluginsRun(t, Earlier(t)) }

// pluginsRun checks that a plugin that was built with a release's SDK runs in today's
// host. There it must pass the tests of package fsmtest.
func pluginsRun(t *testing.T, releases []string) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			home, err := shorttemp.Mkdir("released")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.RemoveAll(home) })
			path := filepath.Join(home, "counter")
			overlay := releasedOverlay(t, release, append([]string{"examples/counter"}, sdk...), sdkParts...)
			goTool(t, ".", "build", "-overlay", overlay, "-ldflags=-s -w", "-o", path, "./examples/counter")
			host, err := plugins.New(plugins.Options{RunDir: home, Specs: []plugins.Spec{{Name: "counter", Path: path, AllowUnpinned: true}}})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := host.Close(); err != nil {
					t.Error(err)
				}
			})
			factory, err := host.Factory("counter")
			if err != nil {
				t.Fatal(err)
			}
			fsmtest.Run(t, factory, fsmtest.Options{Queries: [][]byte{nil, []byte("apples")}})
		})
	}
}

// releasedOverlay writes an overlay for the go tool. The overlay replaces all Go files in the
// given directories with the files of a release, and in those of the optional ones that the release has.
func releasedOverlay(t *testing.T, release string, dirs []string, optional ...string) string {
	t.Helper()
	old, root := t.TempDir(), Root(t)
	Unpack(t, "source-"+release, old)
	for _, dir := range optional {
		if _, err := os.Stat(filepath.Join(old, dir)); err == nil {
			dirs = append(slices.Clip(dirs), dir)
		}
	}
	replace := map[string]string{}
	for _, dir := range dirs {
		for _, from := range []string{root, old} {
			files, err := filepath.Glob(filepath.Join(from, dir, "*.go"))
			if err != nil || len(files) == 0 && !slices.Contains(optional, dir) {
				t.Fatalf("no Go files in %s (%v)", filepath.Join(from, dir), err)
			}
			for _, f := range files {
				by := f
				if from == root {
					by = ""
				}
				replace[filepath.Join(root, dir, filepath.Base(f))] = by
			}
		}
	}
	return writeOverlay(t, replace)
}

// writeOverlay returns the file for the go tool's flag -overlay. An empty replacement deletes a file.
func writeOverlay(t *testing.T, replace map[string]string) string {
	t.Helper()
	b, err := json.Marshal(map[string]any{"Replace": replace})
	path := filepath.Join(t.TempDir(), "overlay.json")
	if err == nil {
		err = os.WriteFile(path, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// goTool runs the go tool in a directory of the module.
func goTool(t *testing.T, dir string, args ...string) string {
	t.Helper()
	if err := program.NoteSources(); err != nil {
		t.Fatal(err)
	}
	var said strings.Builder
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = filepath.Join(Root(t), dir), &said
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, &said)
	}
	return string(out)
}
