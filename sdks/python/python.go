// Package python carries the Python package "diarchy" (src/diarchy) inside the program, and packs
// projects that use it. It is no client: see docs/developing/python-client.md.
//
// Audience: those who work on Diarchy. Others run 'diarchy plugin build'.
package python

//go:generate protoc -Idiarchy/_pb=../../client/clientpb -Idiarchy/_pb=../../plugins/fsmpb --python_out=src diarchy/_pb/diarchy.proto diarchy/_pb/fsm.proto

import (
	"context"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
)

//go:embed src/diarchy/*.py src/diarchy/*/*.py src/diarchy/*/*/*.py src/diarchy/py.typed
var source embed.FS

// Package returns the package's files by their paths, which begin with "diarchy/".
func Package() map[string][]byte {
	files := map[string][]byte{}
	_ = fs.WalkDir(source, "src", func(path string, d fs.DirEntry, _ error) error { // embedded files cannot fail
		if !d.IsDir() {
			files[strings.TrimPrefix(path, "src/")], _ = source.ReadFile(path)
		}
		return nil
	})
	return files
}

// Interpreter returns the path of a Python that can run the package: the one that DIARCHY_PYTHON names,
// or else python3 on the PATH, or else the system's.
func Interpreter(ctx context.Context) (string, error) {
	// The option -I hides what a plugin would not see either, since a node gives it no environment.
	const probe = `import sys; assert sys.version_info >= (3, 11), "it is too old"; import grpc, google.protobuf.unknown_fields; print(sys.executable)`
	candidates := []string{"python3", "/usr/bin/python3"}
	if chosen := os.Getenv("DIARCHY_PYTHON"); chosen != "" {
		candidates = []string{chosen}
	}
	var reasons []string
	for _, name := range candidates {
		var said strings.Builder
		cmd := exec.CommandContext(ctx, name, "-I", "-c", probe)
		cmd.Stderr = &said
		path, err := cmd.Output()
		if err == nil {
			return strings.TrimSpace(string(path)), nil
		}
		lines := strings.Split(strings.TrimSpace(err.Error()+"\n"+said.String()), "\n")
		reasons = append(reasons, name+": "+lines[len(lines)-1])
	}
	return "", fmt.Errorf("found no Python 3.11 or later with grpcio and protobuf (%s): activate a virtual environment that has them, "+
		"install Debian's python3-grpcio and python3-protobuf, or set DIARCHY_PYTHON", strings.Join(reasons, "; "))
}
