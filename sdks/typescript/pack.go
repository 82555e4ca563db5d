package typescript

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/system/shebang"
)

var plainName = regexp.MustCompile(`^\w[\w.-]*$`)

// Name returns the name in a project's package.json without its scope, or else that of its directory.
func Name(dir string) string {
	var project struct{ Name string }
	text, _ := textfile.Read(filepath.Join(dir, "package.json"), 1<<20)
	if json.Unmarshal([]byte(text), &project) == nil && plainName.MatchString(path.Base(project.Name)) {
		return path.Base(project.Name)
	}
	return filepath.Base(dir)
}

const (
	entryPoint = `import { serve } from "diarchy/plugin"; serve(() => import("./machine.ts"));`
	// Node takes a file without an extension for CommonJS or for a module, as the nearest package.json
	// says. Between these two lines the bundle runs as either.
	banner = `import("node:module").then((builtin) => { "use strict"; const require = builtin.createRequire(process.argv[1]);`
	footer = `});`
)

// Pack returns a project as one program for the Node at the given path: machine.ts with all that it imports,
// and a source map. It runs the project's own esbuild, so equal files and packages give equal bytes.
func Pack(ctx context.Context, dir, interpreter string) ([]byte, error) {
	header, err := shebang.Command{Interpreter: interpreter, Args: []string{"--enable-source-maps"}}.Header()
	if err != nil {
		return nil, fmt.Errorf("%w, such as /usr/bin/node", err)
	}
	esbuild, err := findEsbuild(dir)
	if err != nil {
		return nil, err
	}
	var said strings.Builder
	cmd := exec.CommandContext(ctx, esbuild, "--bundle", "--platform=node", "--target=node20", "--format=cjs", "--main-fields=module,main",
		"--sourcemap=inline", "--log-level=error", "--color=false",
		"--banner:js="+header+banner, "--footer:js="+footer)
	cmd.Dir, cmd.Stdin, cmd.Stderr = dir, strings.NewReader(entryPoint), &said
	program, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("bundle the project in %s: %w\n%s", dir, err, withoutLauncher(said.String()))
	}
	return program, nil
}

// withoutLauncher drops the stack that esbuild's launcher prints after esbuild's own errors. The launcher is a
// script for Node, and is used where npm may not run esbuild's installer.
func withoutLauncher(said string) string {
	if own, _, _ := strings.Cut(said, "\nnode:child_process:"); strings.Contains(own, "[ERROR]") {
		said = own
	}
	return strings.TrimSpace(said)
}

// Contents returns the sorted paths of the files that [Pack] has put into a program, as its source map has them.
func Contents(program []byte) []string {
	const mark = "//# sourceMappingURL=data:application/json;base64,"
	at := bytes.LastIndex(program, []byte(mark))
	if at < 0 {
		return nil
	}
	encoded, _, _ := bytes.Cut(program[at+len(mark):], []byte("\n"))
	var sourceMap struct{ Sources []string }
	if json.NewDecoder(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(encoded))).Decode(&sourceMap) != nil {
		return nil
	}
	slices.Sort(sourceMap.Sources)
	return slices.DeleteFunc(sourceMap.Sources, func(path string) bool { return path == "<stdin>" })
}

// findEsbuild looks where npm does: in the project, and then in a workspace around it.
func findEsbuild(dir string) (string, error) {
	at, err := filepath.Abs(dir)
	for below := ""; err == nil && at != below; at, below = filepath.Dir(at), at {
		if path, err := exec.LookPath(filepath.Join(at, "node_modules", ".bin", "esbuild")); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("the project in %s has no esbuild: run 'npm install' there, or 'npm install --save-dev esbuild' if its package.json lacks it", dir)
}
