package suite

import (
	"cmp"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/internal/testkit/promises"
	"github.com/diarchy/diarchy/sdks/python"
)

var (
	without     = flag.String("without", "", "take a protection out, to see TestEndurance fail: admission, node-lists or keys")
	programsDir = flag.String("programs", "", "keep the binaries of TestEndurance and TestShop in this directory, and build only those that it lacks")
)

// These edits take a protection out of the node, and out of the Go client.
var (
	noAdmission = program.Edit{File: "internal/node/replica/admission.go", After: "Exempt: ", Text: "true || "}
	noNodeLists = program.Edit{File: "client/discovery.go", After: "func (c *Client) refreshNodes() {\n", Text: "return\n"}
)

func TestProtectionsCanBeTakenOut(t *testing.T) {
	_, err := program.Overlay(t.TempDir(), noAdmission, noNodeLists)
	check(t, err)
	api, err := os.ReadFile(shopExample + "/api.py")
	check(t, err)
	equal(t, "the places where the shop passes a key", strings.Count(string(api), passesKey), 1)
}

type executables struct {
	released, current, python string
	drivers                   map[string][]string // by language
}

// provide returns the path of a program, and builds it unless -programs has it.
func provide(t *testing.T, name string, build func(file string) error) string {
	dir, err := filepath.Abs(cmp.Or(*programsDir, t.TempDir()))
	check(t, err)
	check(t, os.MkdirAll(dir, 0o700))
	file := filepath.Join(dir, name)
	if _, err := os.Stat(file); err != nil {
		check(t, build(file))
	}
	return file
}

func buildPrograms(t *testing.T) (p executables) {
	var err error
	p.python, err = python.Interpreter(t.Context())
	check(t, err)
	if out, err := exec.Command(p.python, "-c", "import flask, gunicorn, psycopg").CombinedOutput(); err != nil {
		t.Fatalf("install Flask, gunicorn and psycopg for %s: %s", p.python, out)
	}
	p.drivers = map[string][]string{"go": goCommand(), "python": pythonCommand(t), "typescript": typescriptCommand(t)}
	p.current = provide(t, "current", program.Diarchy)
	p.released = provide(t, "released", func(file string) error {
		return exec.Command("cp", promises.BuildPrevious(t, t.TempDir()), file).Run()
	})
	switch *without {
	case "", "keys":
	case "admission":
		p.current = provide(t, "no-admission", edited(t, noAdmission, "build", "../../cmd/diarchy"))
	case "node-lists":
		p.drivers["go"][0] = provide(t, "no-node-lists", edited(t, noNodeLists, "test", "-c", "-vet=off"))
	default:
		t.Fatalf("-without: %q is not admission, node-lists or keys", *without)
	}
	return p
}

// edited returns a function that builds a file with the go command, from edited source.
func edited(t *testing.T, edit program.Edit, verb string, args ...string) func(file string) error {
	return func(file string) error {
		overlay, err := program.Overlay(t.TempDir(), edit)
		if err != nil {
			return err
		}
		cmd := exec.Command("go", append([]string{verb, overlay, program.Flags, "-o", file}, args...)...)
		cmd.Stderr = t.Output()
		return cmd.Run()
	}
}
