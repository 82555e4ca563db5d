package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/sdks/python"
)

const pluginBuildLong = `Pack a project in Python into one file, and print its block for the nodes' configuration.
The file has the project's modules and the package diarchy. Every node needs the same
version of Python at the path of --python, with grpcio, protobuf and whatever else the
project imports.`

func pluginBuildCommand() *cobra.Command {
	var out, interpreter string
	cmd := &cobra.Command{
		Use: "build DIR", Short: "Pack a plugin in Python into one file", Long: pluginBuildLong,
		Example: "  diarchy plugin build . --python /usr/bin/python3", Args: exactly("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			if !python.IsProject(dir) {
				return usagef("%s has no machine.py: expected a project of 'diarchy plugin new --lang python'; one in Go is built by 'go build'", dir)
			}
			name := pluginName(python.Name(dir))
			file, err := filepath.Abs(cmp.Or(out, filepath.Join(dir, "bin", name)))
			if err != nil {
				return err
			}
			sum, err := packPython(cmd.Context(), dir, interpreter, file)
			if err != nil {
				return err
			}
			if jsonOutput(cmd) {
				printJSON(cmd.OutOrStdout(), map[string]string{"path": file, "sha256": sum})
			} else {
				fmt.Fprintf(cmd.OutOrStdout(), "plugin %q {\n  path   = %s\n  sha256 = %q\n}\n", name, dev.Quote(file), sum)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "the file to write (default DIR/bin/NAME)")
	cmd.Flags().StringVar(&interpreter, "python", "", "the path of Python on the nodes (default: DIARCHY_PYTHON, or one on this computer that has grpcio)")
	return cmd
}

// packPython writes a project's program, and returns its checksum. Without an interpreter it finds one.
func packPython(ctx context.Context, dir, interpreter, file string) (sum string, err error) {
	if interpreter == "" {
		if interpreter, err = python.Interpreter(ctx); err != nil {
			return "", err
		}
	}
	program, err := python.Pack(dir, interpreter)
	if err != nil {
		return "", err
	}
	if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, program, 0o755)); err != nil {
		return "", fmt.Errorf("write the plugin: %w", err)
	}
	return fmt.Sprintf("%x", sha256.Sum256(program)), nil
}

// programAt returns the path of a plugin's program. If path is a directory, it builds the
// project in Go or Python that is there, and writes the program to a new directory.
func programAt(ctx context.Context, path, into string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return path, err
	}
	if err := os.RemoveAll(into); err != nil {
		return "", err
	}
	if err := os.Mkdir(into, 0o700); err != nil {
		return "", err
	}
	if python.IsProject(path) {
		file := filepath.Join(into, python.Name(path))
		_, err := packPython(ctx, path, "", file)
		return file, err
	}
	build := exec.CommandContext(ctx, "go", "build", "-o", into+string(filepath.Separator), ".")
	build.Dir = path
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the Go program in %s: %w\n%s", path, err, strings.TrimSpace(string(out)))
	}
	made, err := os.ReadDir(into)
	if err == nil && len(made) != 1 {
		err = errors.New("expected one program")
	}
	if err != nil {
		return "", fmt.Errorf("build the Go program in %s: %w", path, err)
	}
	return filepath.Join(into, made[0].Name()), nil
}
