package cli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/internal/app/library"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

const pluginBuildLong = `Pack a project in Python or TypeScript into one file, and print its block for the nodes'
configuration. The block is called NAME@VERSION, after the version that machine.py or machine.ts
sets. Every node needs the same version of Python or Node at the path of --interpreter.

In Python, the file has machine.py, the project's modules and packages that it imports, their
data files, and the package diarchy. The nodes also need grpcio, protobuf and other installed
libraries. In TypeScript, the file has all that machine.ts imports. What was packed and what
was left out is listed on standard error.`

func pluginBuildCommand() *cobra.Command {
	var out, interpreter string
	cmd := &cobra.Command{
		Use: "build DIR", Short: "Pack a plugin in Python or TypeScript into one file", Long: pluginBuildLong,
		Example: "  diarchy plugin build . --interpreter /usr/bin/python3", Args: exactly("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			language, ok := languageOf(dir)
			if !ok {
				return usagef("%s has neither machine.py nor machine.ts: expected a project in Python or TypeScript; one in Go is built by 'go build'", dir)
			}
			if warning := libraryWarning(dir); warning != "" {
				fmt.Fprintln(cmd.ErrOrStderr(), warning)
			}
			name := pluginName(language.projectName(dir))
			file, err := filepath.Abs(cmp.Or(out, filepath.Join(dir, "bin", name)))
			if err != nil {
				return err
			}
			program, err := language.build(cmd.Context(), dir, interpreter, file)
			if err != nil {
				return err
			}
			sum, files := fmt.Sprintf("%x", sha256.Sum256(program)), contentsOf(dir, language.contents(program))
			if !jsonOutput(cmd) {
				files.print(cmd.ErrOrStderr())
			}
			source, err := os.ReadFile(filepath.Join(dir, language.source))
			if err != nil {
				return err
			}
			label := name + "@" + versionIn(source)
			return done(cmd, map[string]any{"plugin": label, "path": file, "sha256": sum, "packed": files.packed, "left_out": notNil(files.leftOut)},
				"plugin %q {\n  path   = %s\n  sha256 = %q\n}", label, dev.Quote(file), sum)
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "the file to write (default DIR/bin/NAME)")
	cmd.Flags().StringVar(&interpreter, "interpreter", "", "the path of Python or Node on the nodes (default: that of the one on this computer)")
	return cmd
}

// programAt returns the path of a plugin's program. If path is a directory, it builds the
// project that is there, and writes the program to a new directory.
func programAt(ctx context.Context, warnings io.Writer, path, into string, goFlags ...string) (string, error) {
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
	if language, ok := languageOf(path); ok {
		file := filepath.Join(into, language.projectName(path))
		_, err := language.build(ctx, path, "", file)
		return file, err
	}
	if warning, err := library.Unpack(path); err != nil {
		return "", err
	} else if warning != "" {
		fmt.Fprintln(warnings, warning)
	}
	env, release, err := library.GoEnv(ctx, path)
	if err != nil {
		return "", err
	}
	defer release()
	build := exec.CommandContext(ctx, "go", slices.Concat([]string{"build", "-o", into + string(filepath.Separator)}, goFlags, []string{"."})...)
	build.Dir, build.Env = path, env
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the Go program in %s: %w\n%s%s", path, err, strings.TrimSpace(string(out)), library.Advice(path))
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
