package cli

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const (
	exitDone    = 0
	exitRefused = 1
	exitUsage   = 2
)

// stdio holds the streams that a command reads and writes.
type stdio struct {
	in       io.Reader
	out, err io.Writer
}

// usageError is a malformed command line.
type usageError struct{ message string }

func (e *usageError) Error() string { return e.message }

func usagef(format string, args ...any) error { return &usageError{fmt.Sprintf(format, args...)} }

// failure is an error that a command itself returned. Any other error from cobra means
// wrong usage.
type failure struct{ err error }

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

// silent is a failure that has already been printed.
type silent struct{ err error }

func (s *silent) Error() string { return s.err.Error() }

// exitError is a failure with an exit code of its own.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

// run executes one command line and returns the exit code. No command needs to escape the texts of
// users, machines and nodes, or to keep secrets out of its error: both happen here.
func run(args []string, io stdio) int {
	out, errs := display.NewWriter(io.out), display.NewWriter(io.err)
	io.out, io.err = out, errs
	root := newRoot(io)
	root.SetArgs(twoDashes(root, args))
	root.SetIn(io.in)
	root.SetOut(io.out)
	root.SetErr(io.err)
	cmd, err := root.ExecuteC()
	finish := func() {
		if _, printed := errors.AsType[*silent](err); err != nil && !printed {
			report(io.err, cmd, secretsGiven(cmd, args).HideIn(err))
		}
		errs.Flush()
		out.Flush()
	}
	if cmd.Name() == "agent" { // its service manager waits for the exit, whatever the log's reader does
		impatiently(finish)
	} else {
		finish()
	}
	if err == nil {
		return exitDone
	}
	return exitCode(err)
}

func exitCode(err error) int {
	if isUsage(err) {
		return exitUsage
	}
	if e, ok := errors.AsType[*exitError](err); ok {
		return e.code
	}
	return client.ExitCode(err)
}

// isUsage distinguishes a malformed command line from a command that failed.
func isUsage(err error) bool {
	return errors.As(err, new(*usageError)) || !errors.As(err, new(*failure))
}

// report prints an error, as JSON or as text. As text, an error about wrong usage also names the
// help page.
func report(w io.Writer, cmd *cobra.Command, err error) {
	if jsonOutput(cmd) {
		printJSON(w, withCluster(cmd, errorJSON(err)))
		return
	}
	fmt.Fprintf(w, "Error: %s%s%s\n", err, nextStep(err), runbookHint(err))
	if isUsage(err) {
		fmt.Fprintf(w, "See '%s --help'.\n", cmd.CommandPath())
	}
}

const rootLong = `Diarchy runs groups of replicated state machines on consensus engines.

  diarchy dev       start three nodes on this computer, to try things out
  diarchy agent     run one node of a real cluster
  diarchy status    show whether all is well, and what to do if not
  diarchy explain   show the runbook for a problem, an alert or an error code
  other commands    talk to a running node, by default at 127.0.0.1:7960`

// rootExamples work in this order. 'dev' has a key-value group on each engine, so the others name one.
const rootExamples = `  diarchy dev
  diarchy kv put greeting hello --group kv-raft
  diarchy kv get greeting --group kv-raft
  diarchy group status kv-raft`

// strconvNoise matches the part of a flag error that only repeats the flag's value.
var strconvNoise = regexp.MustCompile(`strconv\.\w+: parsing "[^"]*": `)

// newRoot builds the command tree.
func newRoot(io stdio) *cobra.Command {
	root := &cobra.Command{
		Use: "diarchy", Short: "Replicated state machines on consensus engines", Long: rootLong,
		Example:       rootExamples,
		SilenceErrors: true, SilenceUsage: true, Version: release.This().Long(),
	}
	root.SetVersionTemplate("diarchy {{.Version}}\n")
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return usagef("%s", strconvNoise.ReplaceAllString(err.Error(), ""))
	})
	root.PersistentFlags().StringP("output", "o", "table", "output format: table or json")
	complete(root, "output", "table", "json")
	section(root, "Get started", devCommand(io), statusCommand(io), explainCommand(), versionCommand(io))
	section(root, "Use a cluster", kvCommand(io), lockCommand(io), proposeCommand(io), queryCommand(io), consumerCommand())
	section(root, "Write and ship a state machine", pluginCommand(io), deployCommand(), groupCommand(io))
	section(root, "Run nodes",
		initCommand(), agentCommand(io), validateCommand(io), readyCommand(io), membersCommand(io), joinCommand(io), leaveCommand(io),
		forceLeaveCommand(io), nodeCommand(io), rebalanceCommand(), standbyCommand(),
		backupCommand(io), upgradeCommand(io), debugCommand(io))
	section(root, "Secure a cluster", accessCommand(io), tlsCommand(io), keygenCommand(io), keyringCommand(io))
	section(root, "Study the engines", compareCommand(io), simCommand(io), journalCommand(io))
	parent(root, pluginServeCommand(io), lockGuardCommand()) // hidden
	describeTimeouts(root)                                   // before the commands inherit their flags
	wrap(root)
	return root
}

// complete registers the values that the shell offers for a flag.
func complete(cmd *cobra.Command, flag string, values ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}

// parent adds subcommands to cmd, a command that does nothing else, and returns cmd. If a command
// line has no subcommand or an unknown one, the error explains the usage.
func parent(cmd *cobra.Command, children ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(children...)
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			fmt.Fprintln(cmd.ErrOrStderr(), cmd.UsageString())
			return usagef("'%s' needs a command", cmd.CommandPath())
		}
		message := fmt.Sprintf("unknown command %q for '%s'", args[0], cmd.CommandPath())
		cmd.SuggestionsMinimumDistance = 2
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			message += fmt.Sprintf("; did you mean %s?", strings.Join(near, " or "))
		}
		return usagef("%s", message)
	}
	return cmd
}

// section adds subcommands to cmd. Its help lists them under a title that says who needs them.
func section(cmd *cobra.Command, title string, children ...*cobra.Command) {
	cmd.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, c := range children {
		c.GroupID = title
	}
	cmd.AddCommand(children...)
}

// wrap checks --output and empty flags for every command, and marks the errors that commands return as
// failures.
func wrap(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		wrap(c)
	}
	completeNames(cmd)
	body := cmd.RunE
	if body == nil {
		return
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o, err := cmd.Flags().GetString("output"); err == nil && o != "table" && o != "json" {
			return usagef("--output %q: expected table or json", o)
		}
		if err := checkEmptyFlags(cmd); err != nil {
			return err
		}
		if err := expandDirectories(cmd); err != nil {
			return err
		}
		if err := body(cmd, args); err != nil {
			return &failure{withTokenSource(cmd, err)}
		}
		return nil
	}
}

// A script passes an empty value if one of its variables is not set. The flag's default would then select another
// cluster, group or file than the script means. So every flag needs a value, unless it has this annotation.
const annotationMayBeEmpty = "diarchy-may-be-empty"

// allowEmpty marks a flag whose empty value has a meaning, and selects no target.
func allowEmpty(cmd *cobra.Command, flag string) {
	_ = cmd.Flags().SetAnnotation(flag, annotationMayBeEmpty, nil) // the caller has just added the flag
}

// checkEmptyFlags returns a usage error for the first flag that was given without a value.
func checkEmptyFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		_, isAllowed := f.Annotations[annotationMayBeEmpty]
		if err == nil && !isAllowed && hasEmptyValue(f) {
			err = usagef("--%s is empty: give it a value, or leave the flag out; nothing was done", f.Name)
		}
	})
	return err
}

func hasEmptyValue(f *pflag.Flag) bool {
	values := []string{f.Value.String()}
	if list, ok := f.Value.(pflag.SliceValue); ok {
		values = list.GetSlice()
	}
	return len(values) == 0 || slices.ContainsFunc(values, func(v string) bool { return strings.TrimSpace(v) == "" })
}

// expandDirectories keeps a flag such as --data-dir=~/d from making a directory named ~.
func expandDirectories(cmd *cobra.Command) error {
	for _, name := range []string{"data-dir", "dir", "out"} {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed {
			path, err := config.ExpandHome(f.Value.String())
			if err != nil { // the path works as it is written
				cmd.PrintErrf("warning: --%s %s\n", name, err)
			}
			if err := f.Value.Set(path); err != nil {
				return usagef("--%s %s", name, err)
			}
		}
	}
	return nil
}

// exactly is cobra.ExactArgs, but its error names the missing arguments.
func exactly(names ...string) cobra.PositionalArgs {
	return between(names, nil)
}

// The function "between" makes a check for command lines. A line must have all required
// arguments, and may have the optional arguments after the required ones.
func between(required, optional []string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(required):
			return usagef("'%s' needs %s", cmd.CommandPath(), strings.Join(required[len(args):], " and "))
		case len(args) > len(required)+len(optional):
			return usagef("'%s' does not know what to do with %q", cmd.CommandPath(), args[len(required)+len(optional)])
		}
		for i, name := range slices.Concat(required, optional)[:len(args)] {
			if args[i] == "" && !slices.Contains(dataArguments, name) {
				return usagef("%s is empty, as from a variable that is not set; nothing was done", name)
			}
		}
		return nil
	}
}

// dataArguments may be empty. Any other selects something, and an empty one must not select the default.
var dataArguments = []string{"KEY", "VALUE", "PREFIX", "TOPIC", "COMMAND", "QUERY"}

// twoDashes allows long flags with one dash, as in HashiCorp's tools: -config-file=x
// becomes --config-file=x. It changes only known flags.
func twoDashes(root *cobra.Command, args []string) []string {
	known := map[string]bool{"help": true, "version": true}
	collectFlags(root, known)
	out := slices.Clone(args)
	for i, a := range out {
		if a == "--" {
			break
		}
		if len(a) < 3 || a[0] != '-' || a[1] == '-' {
			continue
		}
		if name, _, _ := strings.Cut(a[1:], "="); known[name] {
			out[i] = "-" + a
		}
	}
	return out
}

func collectFlags(cmd *cobra.Command, names map[string]bool) {
	add := func(f *pflag.Flag) { names[f.Name] = true }
	cmd.Flags().VisitAll(add)
	cmd.PersistentFlags().VisitAll(add)
	for _, c := range cmd.Commands() {
		collectFlags(c, names)
	}
}
