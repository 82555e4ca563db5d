package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	module "github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/internal/app/scaffold"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/release"
)

const pluginNewLong = `Write the project of a new plugin: a state machine with two commands, a Makefile, a README
and tests. The tests check the results, the rules for replicated state machines, and a
cluster of three nodes on both engines. The project builds and passes its tests; change it
from there. A project in Go has the SDK in one archive, which you commit. One in Python or
TypeScript has a copy of the package diarchy, and tests that need no cluster.

With --state sql the state is a SQLite database: it may be larger than memory, it has
migrations, and each command is a transaction.

NAME may be a path, such as src/orders or ".". The plugin is then named after its last part.`

func pluginNewCommand() *cobra.Command {
	var o scaffold.Options
	var lang, state string
	cmd := &cobra.Command{
		Use: "new NAME", Short: "Write a complete, tested plugin project", Long: pluginNewLong,
		Example: "  diarchy plugin new orders\n  diarchy plugin new src/orders --lang python --state sql", Args: exactly("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Module = module.Source
			if err := nameProject(&o, args[0]); err != nil {
				return err
			}
			if o.SQL = state == "sql"; !o.SQL && state != "memory" {
				return usagef("--state %q: expected memory or sql", state)
			}
			switch i := slices.IndexFunc(interpretedLanguages, func(l interpreted) bool { return l.name == lang }); {
			case i >= 0 && o.Source != "":
				return usagef("--source is for Go: with --lang %s, a project gets its package from this program", lang)
			case i >= 0:
				return newInterpretedProject(cmd, o, interpretedLanguages[i])
			case lang != "go":
				return usagef("--lang %q: expected go, python or typescript", lang)
			}
			if v := release.This().Version; !strings.HasSuffix(v, "-dev") {
				o.Version = "v" + v
			}
			dir, err := scaffold.New(o)
			if err != nil {
				return err
			}
			return introduceProject(cmd, dir, "machine/machine.go", "go test ./...")
		},
	}
	cmd.Flags().StringVar(&lang, "lang", "go", "the project's language: go, python or typescript")
	cmd.Flags().StringVar(&state, "state", "memory", "where the state machine keeps its state: memory, or sql for a SQLite database")
	cmd.Flags().StringVar(&o.Dir, "dir", "", "where to write the project: an empty or new directory (default ./NAME)")
	cmd.Flags().StringVar(&o.Source, "source", "", "a checkout of Diarchy to build with (default: this binary's SDK, with which the project builds on any computer)")
	return cmd
}

var notInProjectNames = regexp.MustCompile(`[^a-z0-9]+`)

// nameProject sets the project's name, and for a path also its directory.
func nameProject(o *scaffold.Options, nameOrPath string) error {
	if o.Name = nameOrPath; nameOrPath != "." && !strings.Contains(filepath.ToSlash(nameOrPath), "/") {
		return nil
	}
	if o.Dir != "" {
		return usagef("%s is a path, and --dir is one too: with --dir, give only the plugin's name", nameOrPath)
	}
	dir, err := filepath.Abs(nameOrPath)
	o.Dir, o.Name = dir, strings.Trim(notInProjectNames.ReplaceAllString(strings.ToLower(filepath.Base(dir)), "-"), "-")
	return err
}

func newInterpretedProject(cmd *cobra.Command, o scaffold.Options, l interpreted) error {
	dir, err := scaffold.NewInterpreted(o, l.name, l.library())
	if err != nil {
		return err
	}
	interpreter, err := l.interpreter(cmd.Context())
	if err != nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", err)
	}
	return introduceProject(cmd, dir, l.source, l.test(interpreter))
}

// introduceProject tells the user how to test and run the new project.
func introduceProject(cmd *cobra.Command, dir, source, test string) error {
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), map[string]string{"dir": dir})
		return nil
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program's file: %w", err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), `%s has a working state machine; change it in %s.

  cd %s
  %s
  %s dev --plugin .
`, dir, source, shellQuoted(dir), test, shellQuoted(commandName(exe)))
	return nil
}

// shellQuoted quotes a path for the shell if it needs quotes. What a terminal cannot show is written as $'\033'.
func shellQuoted(path string) string {
	if display.Cell(path) != path {
		quoted := []byte("$'")
		for _, b := range []byte(path) {
			if b < ' ' || b > '~' || b == '\'' || b == '\\' || b == '!' {
				quoted = fmt.Appendf(quoted, `\%03o`, b)
			} else {
				quoted = append(quoted, b)
			}
		}
		return string(quoted) + "'"
	}
	if strings.ContainsAny(path, " '\"$&;()<>|*?[]{}#~`\\!") {
		return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
	}
	return path
}
