package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/verify"
	"github.com/spf13/cobra"
)

const pluginVerifyLong = `Check whether a plugin's state machine is safe to replicate, before a cluster depends on it.

Several processes of the plugin get the same commands. They must give the same results and
reach the same state: with commands in batches or one by one, after a restore from a
snapshot, after a restore over another state, and after being killed midway. The processes
run with different clocks, time zones, locales, host names, directories, files and
networks, as far as this system allows. Invalid commands must not crash the state machine, and
its memory must not keep growing. A rejected command must leave a state in memory unchanged,
unless the state machine declares otherwise. If PATH is the directory of a Go program, a failure is
reported with the likely cause and the source lines.

The commands are the state machine's own examples, or those of --corpus, or otherwise
random bytes, which prove little. Commands that were never sent are named. Those that cause a
failure are reduced to as few as possible and written to a file for --corpus. Such a file
has one command a line, as plain text or, if it has unprintable bytes, as a Go string in "".

The state machine's invariant is checked after every step of random scripts, with retries,
time, ending callers and restores. With --from, scripts begin on an older version and are
upgraded midway. A script that fails is shortened, and written to a file for --script.

The exit code is 0 if the state machine is safe to replicate. It is 1 if a check failed, or if the
state machine refused nearly all commands, which proves nothing. Warnings name source lines that
could make replicas on different computers differ, although no check failed on this one.
They change the exit code only with --fail-on-warnings.`

const pluginVerifyExamples = `  diarchy plugin verify ./orders
  diarchy plugin verify ./orders --corpus orders.txt --n 20000
  diarchy plugin verify ./orders --check deterministic --seed 7
  diarchy plugin verify ./orders --from ./orders-1.2
  diarchy plugin verify ./orders --env REGION=eu -- --strict      flags for the plugin itself`

type verifyFlags struct {
	corpus, save string
	from, script string
	drop         []string
	n            int
	seed         uint64
	checks       []string
	pluginFlags
	shrink time.Duration
	strict bool // --fail-on-warnings: exit with 1 if there are warnings
}

func pluginVerifyCommand() *cobra.Command {
	f := &verifyFlags{}
	cmd := &cobra.Command{
		Use: "verify PATH [-- ARG…]", Short: "Check whether a plugin's state machine is safe to replicate", Long: pluginVerifyLong, Example: pluginVerifyExamples,
		Args: beforeDash("PATH"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			return runVerify(ctx, cmd, f, args[0], args[1:])
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&f.corpus, "corpus", "", "file of commands, one a line; each is used once, then random ones again until there are --n")
	fs.StringVar(&f.from, "from", "", "also check upgrades from this older version: an executable, the directory of a project in Go, Python or TypeScript, or deployed:GROUP")
	fs.StringVar(&f.script, "script", "", "only replay this script, which an earlier run has saved")
	dropFieldFlag(cmd, &f.drop)
	fs.IntVar(&f.n, "n", 100_000, "number of commands")
	fs.Uint64Var(&f.seed, "seed", 1, "seed of all random choices; another seed tries other commands")
	fs.StringArrayVar(&f.checks, "check", nil, "run only this check; may be repeated")
	f.add(cmd)
	fs.StringVar(&f.save, "save", ".", "directory for the files with the commands that cause a failure")
	fs.DurationVar(&f.shrink, "shrink", 20*time.Second, "time limit for reducing those commands, for each failed check")
	fs.BoolVar(&f.strict, "fail-on-warnings", false, "also exit with 1 if there are warnings")
	complete(cmd, "check", verify.Checks()...)
	return cmd
}

func dropFieldFlag(cmd *cobra.Command, fields *[]string) {
	cmd.Flags().StringSliceVar(fields, "drop-field", nil,
		"a field, table or column whose values the new version is meant to lose, or '*' for any; may be repeated")
}

func runVerify(ctx context.Context, cmd *cobra.Command, f *verifyFlags, path string, args []string) error {
	o := verify.Options{Commands: f.n, Seed: f.seed, Only: f.checks, Shrink: f.shrink, DropFields: f.drop}
	if err := f.fill(&o); err != nil {
		return err
	}
	dir, err := shorttemp.Mkdir("dv-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if o.Plugin, err = f.spec(ctx, path, args, filepath.Join(dir, "built")); err != nil {
		return err
	}
	if f.from != "" {
		old, err := f.spec(ctx, f.from, args, filepath.Join(dir, "old"))
		if err != nil {
			return fmt.Errorf("--from: %w", err)
		}
		o.From = &old
	}
	o.RunDir = filepath.Join(dir, "run")
	o.Source = sourceOf(path)
	p := &verifyPrinter{cmd: cmd, flags: f, path: path, args: args, name: o.Plugin.Name, examples: verify.PlaceOfExamples(o.Plugin.Path)}
	o.Progress = p.progress
	r, err := verify.Run(ctx, o)
	p.clear()
	if ctx.Err() != nil {
		return errors.New("interrupted: there is no verdict")
	}
	if err != nil {
		return err
	}
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), r)
	} else {
		p.conclude(r)
	}
	if p.err != nil {
		return p.err
	}
	return f.exitError(r)
}

// beforeDash is "exactly" for the arguments before "--". The others are the plugin's.
func beforeDash(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if cmd.ArgsLenAtDash() >= 0 {
			args = args[:cmd.ArgsLenAtDash()]
		}
		return exactly(names...)(cmd, args)
	}
}

// pluginFlags say how 'verify' and 'replay' run a plugin.
type pluginFlags struct {
	env, files []string
	signers    string
	cmd        *cobra.Command // has the flags that lead to a cluster
	// archived, if set, has the deployed programs in the cluster's place.
	archived *archive.Plan
}

func (f *pluginFlags) add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.StringArrayVar(&f.env, "env", nil, "set KEY=VALUE in the plugin's otherwise empty environment; may be repeated")
	fs.StringSliceVar(&f.files, "plugin-files", nil, "other files that an interpreted plugin reads, relative to its directory")
	fs.StringVar(&f.signers, "signers", "", "file with the SSH keys that you trust, for deployed:GROUP or deployed:GROUP/BUILD from the cluster")
	f.cmd = targetFlags(cmd)
}

// spec describes the plugin at path. If it must be built, its program goes into dir.
func (f *pluginFlags) spec(ctx context.Context, path string, args []string, dir string, goFlags ...string) (plugins.Spec, error) {
	if service.IsDeployed(path) {
		s, err := f.deployedSpec(ctx, path, dir)
		s.Args, s.Env = args, f.env
		return s, err
	}
	s, err := specAt(ctx, f.cmd.ErrOrStderr(), path, f.files, dir, goFlags...)
	s.Args, s.Env = args, f.env
	return s, err
}

// specAt describes the program or project at path with the files of --plugin-files, and without checksums.
func specAt(ctx context.Context, warnings io.Writer, path string, files []string, dir string, goFlags ...string) (plugins.Spec, error) {
	program, err := programAt(ctx, warnings, path, dir, goFlags...)
	if err == nil {
		err = placeFiles(path, program, files)
	}
	s := plugins.Spec{Name: pluginName(program), Path: program, Files: map[string]string{}, AllowUnpinned: true}
	for _, name := range files {
		s.Files[filepath.Clean(name)] = ""
	}
	return s, err
}

// placeFiles copies the files of --plugin-files from a project to the program that was built from it.
func placeFiles(project, program string, names []string) error {
	if info, err := os.Stat(project); err != nil || !info.IsDir() {
		return err
	}
	if err := dev.CopyFiles(filepath.Dir(program), project, names); err != nil {
		return fmt.Errorf("--plugin-files: %w", err)
	}
	return nil
}

// exitError returns an error if the exit code must be 1.
func (f *verifyFlags) exitError(r *verify.Report) error {
	switch {
	case r.Verdict != verify.Fit && r.Verdict != verify.Passed:
		return &silent{errors.New(string(r.Verdict))}
	case f.strict && (len(r.Doubts) > 0 || slices.ContainsFunc(r.Checks, func(c verify.Outcome) bool { return c.Result == verify.Differs })):
		return &silent{errors.New("warnings")}
	}
	return nil
}

// fill checks the flags and reads their files.
func (f *verifyFlags) fill(o *verify.Options) error {
	if f.n < 1 || f.n > verify.CommandsMax {
		return usagef("--n %d: expected 1 to %d", f.n, verify.CommandsMax)
	}
	for _, c := range f.checks {
		if !slices.Contains(verify.Checks(), c) {
			return usagef("--check %q: expected one of %s", c, strings.Join(verify.Checks(), ", "))
		}
	}
	if len(f.drop) > 0 && f.from == "" {
		return usagef("--drop-field needs --from")
	}
	if f.script != "" {
		var err error
		if o.Script, err = os.ReadFile(f.script); err != nil {
			return usagef("--script: %v", err)
		}
	}
	corpus, err := readCorpus(f.corpus)
	o.Corpus = corpus
	return err
}

// sourceOf returns the directory with a plugin's Go source, or "" if there is none. If path
// is a program, it looks in the program's directory, because 'make build' of a new project
// puts the program beside the source.
func sourceOf(path string) string {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		path = filepath.Dir(path)
	}
	if len(glob.In(path, "*.go")) == 0 {
		return ""
	}
	return path
}

var notInNames = regexp.MustCompile(`[^A-Za-z0-9._-]+`)

func pluginName(path string) string {
	name := notInNames.ReplaceAllString(filepath.Base(path), "-")
	return name[:min(len(name), 64)]
}

// A verifyPrinter prints the result of each check as soon as the check has ended.
type verifyPrinter struct {
	cmd   *cobra.Command
	flags *verifyFlags
	path  string // as given on the command line
	args  []string
	name  string
	// examples is where the author writes example commands.
	examples string
	printed  int
	running  bool // the terminal shows which check is running
	err      error
}

// progress prints the new results, and shows which check starts next.
func (p *verifyPrinter) progress(r *verify.Report, next string) {
	p.clear()
	for i := p.printed; i < len(r.Checks); i++ {
		c := &r.Checks[i]
		if len(c.Shrunk) > 0 || c.Script != "" && p.flags.script == "" {
			p.save(r, c)
		}
		if !jsonOutput(p.cmd) {
			p.outcome(c)
		}
	}
	if p.printed == 0 && len(r.Checks) == 0 && !jsonOutput(p.cmd) {
		p.introduce(r)
	}
	p.printed = len(r.Checks)
	if next != "" && isTerminal(p.cmd.ErrOrStderr()) {
		fmt.Fprintf(p.cmd.ErrOrStderr(), "        %s …", next)
		p.running = true
	}
}

func (p *verifyPrinter) clear() {
	if p.running {
		fmt.Fprint(display.Raw(p.cmd.ErrOrStderr()), "\r\x1b[K")
		p.running = false
	}
}

func (p *verifyPrinter) introduce(r *verify.Report) {
	out := p.cmd.OutOrStdout()
	fmt.Fprintf(out, "%s: machine %s %s\n", p.path, orDash(r.Name), r.Version)
	if p.flags.script != "" {
		return
	}
	fmt.Fprintf(out, "%d commands, %s, seed %d: %d accepted, %d refused, %d a second\n", r.Commands, r.Source, r.Seed, r.Accepted, r.Refused, r.PerSecond)
	const most = 3
	for _, x := range r.Refusals[:min(len(r.Refusals), most)] {
		fmt.Fprintf(out, "  refused %d: %.200q\n", x.Count, x.Words)
	}
	fmt.Fprintf(out, "differences between the test processes:\n  %s\n", strings.Join(r.Differed, "\n  "))
	if len(r.Alike) > 0 {
		fmt.Fprintf(out, "not varied:\n  %s\n", strings.Join(r.Alike, "\n  "))
	}
	fmt.Fprintln(out)
}

func (p *verifyPrinter) outcome(c *verify.Outcome) {
	out := p.cmd.OutOrStdout()
	switch c.Result {
	case verify.Blocked: // verifyPrinter.conclude prints the number of blocked checks
	case verify.Failed, verify.Differs:
		format := "FAILED  %-25s broken: %s\n"
		if c.Result == verify.Differs {
			format = "warning %-25s not so: %s\n"
		}
		fmt.Fprintf(out, format, c.Name, c.Promise)
		for _, cause := range c.Causes {
			fmt.Fprintf(out, "        likely cause: %s; %s%s\n", cause.Name, cause.Remedy, places("\n          ", cause))
		}
		fmt.Fprintf(out, "        %s\n", strings.ReplaceAll(c.Detail, "\n", "\n        "))
		if c.Saved != "" {
			fmt.Fprintf(out, "        To reproduce it: %s\n", p.reproduceCommand(c))
		}
	case verify.Absent:
		fmt.Fprintf(out, "-       %-25s %s\n", c.Name, c.Detail)
	default:
		fmt.Fprintf(out, "%-7s %-25s %s\n", c.Result, c.Name, c.Detail)
	}
}

// places lists the source lines that may be the cause of a failure. It puts the separator
// before each line.
func places(separator string, c verify.Cause) string {
	const most = 5
	text := ""
	for i, s := range c.Suspects {
		if i == most {
			return text + fmt.Sprintf("%sand %d more (-o json lists all)", separator, len(c.Suspects)-most)
		}
		text += separator + s.String()
	}
	return text
}

func (p *verifyPrinter) reproduceCommand(c *verify.Outcome) string {
	count := "--n 1"
	if c.DependsOnChance() { // a small map in Go mostly keeps its order
		count = "--n 1000"
	}
	words := []string{"diarchy plugin verify", shellQuoted(p.path), "--corpus", shellQuoted(c.Saved), "--check", c.Name, "--seed", fmt.Sprint(p.flags.seed), count}
	if c.Script != "" {
		words = append(words[:2], "--script", shellQuoted(c.Saved))
	}
	if p.flags.from != "" {
		words = append(words, "--from", shellQuoted(p.flags.from))
	}
	if p.flags.signers != "" {
		words = append(words, "--signers", shellQuoted(p.flags.signers))
	}
	for _, field := range p.flags.drop {
		words = append(words, "--drop-field", shellQuoted(field))
	}
	for _, v := range p.flags.env {
		words = append(words, "--env", shellQuoted(v))
	}
	for _, name := range p.flags.files {
		words = append(words, "--plugin-files", shellQuoted(name))
	}
	if len(p.args) > 0 {
		words = append(words, "--")
	}
	for _, a := range p.args {
		words = append(words, shellQuoted(a))
	}
	return strings.Join(words, " ")
}

// save writes a file with the commands that cause a failure.
func (p *verifyPrinter) save(r *verify.Report, c *verify.Outcome) {
	file, ending := bytes.NewBufferString(c.Script), ".script"
	if c.Script == "" {
		comment := fmt.Sprintf("Commands on which %s fails, with --seed %d:\n%.1000s", c.Name, r.Seed, c.Detail)
		_ = verify.WriteCorpus(file, comment, c.Shrunk) // a buffer does not fail
		ending = ".txt"
	}
	path := filepath.Join(p.flags.save, p.name+"."+c.Name+ending)
	if err := os.WriteFile(path, file.Bytes(), 0o666); err != nil {
		p.err = errors.Join(p.err, fmt.Errorf("save the commands that cause a failure: %w", err))
		return
	}
	c.Saved = path
}

func (p *verifyPrinter) conclude(r *verify.Report) {
	out := p.cmd.OutOrStdout()
	count := map[verify.Result]int{}
	var blocked []string
	for _, c := range r.Checks {
		if count[c.Result]++; c.Result == verify.Blocked {
			blocked = append(blocked, c.Name)
		}
	}
	warned := ""
	for _, c := range r.Doubts {
		fmt.Fprintf(out, "\nwarning: the answers may depend on %s; a run on one computer cannot show this%s\n  to fix it, %s\n", c.Name, places("\n  ", c), c.Remedy)
	}
	if r.FarTimerYears > 0 {
		fmt.Fprintf(out, "\nnote: a timer is due in %d years; it was probably given a time, such as now plus a second, where a span was expected\n", r.FarTimerYears)
	}
	if r.Threw > 0 {
		fmt.Fprintf(out, "\nnote: %d commands have failed with an exception, and were rolled back; the first is %s\n"+
			"  to see the exception, send such a command in a test or in 'diarchy dev'; if it is meant to fail, refuse it\n", r.Threw, script.Shown(r.FirstThrew))
	}
	if len(r.Unsent) > 0 {
		fmt.Fprintf(out, "\nnot tested, because no example sent them: the commands %s\n  to fix it, add them to %s\n", strings.Join(r.Unsent, ", "), cmp.Or(p.flags.corpus, p.examples))
		warned = ", but not all commands were tested"
	}
	if len(r.Doubts)+count[verify.Differs] > 0 {
		warned = ", but see the warnings above"
	}
	switch r.Verdict {
	case verify.Fit:
		fmt.Fprintf(out, "\nFit to be replicated%s.\n", warned)
	case verify.Passed:
		fmt.Fprintf(out, "\nPassed%s; the other checks were not run.\n", warned)
	case verify.Unfit:
		fmt.Fprintf(out, "\nNOT fit to be replicated: %d of %d checks failed", count[verify.Failed], len(r.Checks))
		const namedMax = 5
		if n := len(blocked); n > namedMax {
			fmt.Fprintf(out, ", and %d could not run because of that", n)
		} else if n > 0 {
			fmt.Fprintf(out, ", and %d could not run because of that: %s", n, strings.Join(blocked, ", "))
		}
		fmt.Fprintln(out, ".")
	case verify.Unproven:
		fmt.Fprintf(out, "\nNothing is proven: the machine refused %d of %d commands. Write examples that it accepts (%s), or give a file of commands with --corpus.\n", r.Refused, r.Commands, p.examples)
	}
}
