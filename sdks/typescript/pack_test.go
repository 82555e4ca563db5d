package typescript_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/sdks/typescript"
)

func TestName(t *testing.T) {
	dir := t.TempDir()
	for manifest, want := range map[string]string{
		`{"name":"orders"}`: "orders", "\ufeff" + `{"name":"orders"}`: "orders", `{"name":"@shop/orders"}`: "orders",
		`{"name":".."}`: filepath.Base(dir), `{}`: filepath.Base(dir), `nonsense`: filepath.Base(dir),
	} {
		if err := os.WriteFile(filepath.Join(dir, "package.json"), []byte(manifest), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := typescript.Name(dir); got != want {
			t.Errorf("%s has the name %q, want %q", manifest, got, want)
		}
	}
}

func TestPackSaysWhatIsMissing(t *testing.T) {
	for interpreter, want := range map[string]string{"node": "absolute path", "/my tools/node": "npm install", "/bin/node": "npm install"} {
		if _, err := typescript.Pack(t.Context(), t.TempDir(), interpreter); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s gave %v, want %q", interpreter, err, want)
		}
	}
}

func TestPackEndsWithTheErrorOfEsbuild(t *testing.T) {
	dir := t.TempDir()
	bin := filepath.Join(dir, "node_modules", ".bin")
	const launcher = "#!/bin/sh\nprintf '[ERROR] Expected identifier\\n\\nnode:child_process:930\\n    throw err;\\n' >&2; exit 1\n"
	if err := errors.Join(os.MkdirAll(bin, 0o700), os.WriteFile(filepath.Join(bin, "esbuild"), []byte(launcher), 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, err := typescript.Pack(t.Context(), dir, "/bin/node"); !strings.HasSuffix(fmt.Sprint(err), "Expected identifier") {
		t.Error(err)
	}
}

// The tests of projects use the package's tools in place of an installation.
func TestProjectsAskForTheTestedVersions(t *testing.T) {
	read := func(dir string) map[string]string {
		var manifest struct{ Dependencies, DevDependencies map[string]string }
		text, _ := os.ReadFile(filepath.Join(dir, "package.json"))
		if err := json.Unmarshal(text, &manifest); err != nil {
			t.Fatal(dir, err)
		}
		for name, version := range manifest.Dependencies {
			manifest.DevDependencies[name] = version
		}
		return manifest.DevDependencies
	}
	tested := read(".")
	for _, project := range []string{"../../internal/app/scaffold/typescript", "../../internal/app/scaffold/typescript-sql", "../../examples/typescript-queue"} {
		for name, version := range read(project) {
			if name != "diarchy" && version != tested[name] {
				t.Errorf("%s asks for %s %s, and the package for %q", project, name, version, tested[name])
			}
		}
	}
}
