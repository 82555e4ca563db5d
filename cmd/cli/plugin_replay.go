package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/app/replay"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/spf13/cobra"
)

const pluginReplayLong = `Run the file of 'diarchy group export' on this computer. It needs no cluster.

PROGRAM is a plugin, the directory of its project, or builtin:NAME. It gets the commands, ticks
and notices that the group's state machines got, with the same numbers, times and callers. With
deployed:GROUP and --signers, it is each build that the group ran, fetched from its cluster.

FILE may also be the destination of a continuous backup, a directory or s3://BUCKET/PREFIX, with
--group. The replay then begins at the last base snapshot before --until, and deployed builds come
from there.

The replay stops at the first step that breaks the state machine's invariant, crashes the state machine,
or has another result with --against. The exit code is then 1. Otherwise it runs to the end
of the file, or to --until. It prints the last steps, and answers each --query there.`

const pluginReplayExamples = `  diarchy plugin replay orders.export ./orders --trace
  diarchy plugin replay orders.export ./orders --until 4711 --query apples
  diarchy plugin replay orders.export ./orders --save-script testdata/TestContract/apples.script
  diarchy plugin replay orders.export ./orders --against ./orders-1.2
  diarchy plugin replay orders.export . --debug
  diarchy plugin replay orders.export ./orders --until 4710 --save-backup before.backup
  diarchy plugin replay s3://backups/prod ./orders --group orders --until 2026-01-31T12:00:00Z`

type replayFlags struct {
	against              string
	queries, machines    []string
	backup, script       string
	trace, skipInvariant bool
	plugin               pluginFlags
	debug                debugFlags
	group                string
	keysOf               func() ([]backup.Identity, error)
}

func pluginReplayCommand() *cobra.Command {
	f := &replayFlags{}
	cmd := &cobra.Command{
		Use: "replay FILE PROGRAM [-- ARG…]", Short: "Run a group's export on this computer", Long: pluginReplayLong, Example: pluginReplayExamples,
		Args: beforeDash("FILE", "PROGRAM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			err := runReplay(ctx, cmd, f, args[0], args[1], args[2:])
			if err != nil && ctx.Err() != nil {
				return errors.New("interrupted")
			}
			return err
		},
	}
	fs := cmd.Flags()
	fs.String("until", "", "stop after the command with this number, or at this time (2026-01-31T12:00:00Z)")
	fs.StringArrayVar(&f.queries, "query", nil, "ask this where the replay stops; may be repeated")
	allowEmpty(cmd, "query")
	fs.BoolVar(&f.trace, "trace", false, "print every step, not only the last ones")
	fs.BoolVar(&f.skipInvariant, "skip-invariant", false, "do not check the invariant: that is faster, and goes past a step that breaks it")
	fs.StringVar(&f.against, "against", "", "run this other version beside PROGRAM, and stop at the first result that differs")
	fs.StringArrayVar(&f.machines, "machine", nil, "NAME=PROGRAM: run another program while the group ran the state machine NAME, as before an upgrade; may be repeated")
	fs.StringVar(&f.backup, "save-backup", "", "write the state where the replay ends to this file, for 'diarchy group snapshot restore'")
	fs.StringVar(&f.script, "save-script", "", "write the last step and the state before it to this file, as a test for fsmtest and 'plugin verify --script'")
	fs.StringVar(&f.group, "group", "", "the group to replay from a continuous backup")
	configFlag(fs)
	placeFlags(cmd)
	f.keysOf = identityFlag(cmd)
	f.plugin.add(cmd)
	f.debug.addTo(cmd)
	return cmd
}

func runReplay(ctx context.Context, cmd *cobra.Command, f *replayFlags, file, program string, args []string) (err error) {
	o, err := f.options(cmd)
	if err != nil {
		return err
	}
	if o.Dir, err = shorttemp.Mkdir("dr-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.Dir)
	path := file
	if f.group != "" {
		if path, err = f.fetchExport(ctx, cmd, file, o.Dir); err != nil {
			return err
		}
	}
	export, closer, err := openExport(ctx, path)
	if err != nil {
		return err
	}
	defer closer.Close()
	programs := &replayPrograms{flags: &f.plugin, args: args, dir: o.Dir, output: cmd.ErrOrStderr()}
	defer programs.close()
	if err := f.findPrograms(ctx, programs, export, program, &o); err != nil {
		return err
	}
	if d := programs.debugging; d != nil {
		var finish func()
		ctx, finish = d.accompany(ctx, stdio{cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()})
		defer func() {
			if err != nil {
				err = cmp.Or(context.Cause(ctx), err)
			}
			finish()
		}()
	}
	p := &replayPrinter{cmd: cmd, trace: f.trace}
	o.Each = p.step
	run, err := replay.Start(ctx, export, o)
	if err != nil {
		return fmt.Errorf("%s: %w", program, err)
	}
	defer run.Close()
	p.introduce(file, program, export, run.Opened())
	err = run.Play(ctx)
	fault, found := errors.AsType[*replay.Fault](err)
	if err != nil && !found {
		return err
	}
	p.conclude(run, fault)
	if err = errors.Join(f.ask(ctx, run, p), f.save(ctx, run, fault, p)); err == nil && found {
		err = &silent{fault}
	}
	p.end()
	return err
}

// options checks the flags, and returns all options that need no program.
func (f *replayFlags) options(cmd *cobra.Command) (o replay.Options, err error) {
	until, err := untilOf(cmd)
	if err != nil {
		return o, err
	}
	o.SkipInvariant, o.UntilNumber, o.UntilTime = f.skipInvariant, until.Number, until.Time
	if f.script != "" && f.against != "" {
		return o, usagef("--save-script does not go with --against, because a script has one version: use --until with the number that --against finds")
	}
	for _, path := range []string{f.backup, f.script} {
		if err := checkAbsent(path); path != "" && err != nil {
			return o, err
		}
	}
	return o, f.debug.check()
}

func openExport(ctx context.Context, path string) (*replica.Export, io.Closer, error) {
	if info, err := os.Stat(path); path == "-" || backup.IsS3(path) || err == nil && !info.Mode().IsRegular() {
		return nil, nil, usagef("%s is not a file: the first argument is what 'diarchy group export' has written, or with --group the place of a continuous backup", path)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, nil, fmt.Errorf("read the export: %w", err)
	}
	export, err := replica.OpenExport(ctx, file)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("%s: %w", path, err), file.Close())
	}
	return export, file, nil
}

// findPrograms builds the programs, and says which of them stands for which of the group's machines.
func (f *replayFlags) findPrograms(ctx context.Context, programs *replayPrograms, export *replica.Export, program string, o *replay.Options) (err error) {
	others := map[string]string{}
	for _, m := range f.machines {
		name, path, ok := strings.Cut(m, "=")
		if !slices.Contains(export.Machines, name) {
			name = "plugin:" + name
		}
		if !ok || path == "" || !slices.Contains(export.Machines, name) {
			return usagef("--machine %q: expected NAME=PROGRAM, where NAME is one of %s", m, strings.Join(export.Machines, ", "))
		}
		others[name] = path
	}
	if f.debug.given() {
		o.Program, err = programs.debugged(ctx, f.debug, program, export.Machines, others)
	} else {
		o.Program, err = programs.choice(ctx, program, others)
	}
	if err != nil || f.against == "" {
		return err
	}
	if o.Against, err = programs.choice(ctx, f.against, others); err != nil {
		return fmt.Errorf("--against: %w", err)
	}
	return nil
}

// queryPatience limits a query, which no deadline of the plugin's host does.
const queryPatience = time.Minute

func (f *replayFlags) ask(ctx context.Context, run *replay.Run, p *replayPrinter) (failed error) {
	patience := queryPatience
	if f.debug.given() {
		patience = math.MaxInt64
	}
	for _, q := range f.queries {
		ctx, cancel := context.WithTimeout(ctx, patience)
		answer, err := run.Query(ctx, []byte(q))
		if cancel(); err != nil {
			failed = errors.Join(failed, fmt.Errorf("--query %s: %w", shellQuoted(q), err))
			continue
		}
		p.answer(q, answer)
	}
	return failed
}

func (f *replayFlags) save(ctx context.Context, run *replay.Run, fault *replay.Fault, p *replayPrinter) error {
	if f.script != "" {
		if err := saveScript(ctx, run, fault, f.script); err != nil {
			return fmt.Errorf("--save-script: %w", err)
		}
		p.savedScript(f.script)
	}
	switch {
	case f.backup == "":
		return nil
	case fault != nil:
		return errors.New("no backup is saved of a state with a fault: stop before it with --until")
	}
	if err := writeWhole(f.backup, "backup", func(w io.Writer) error {
		_, err := run.Backup(w)
		return err
	}); err != nil {
		return fmt.Errorf("--save-backup: %w", err)
	}
	p.savedBackup(f.backup)
	return nil
}

func saveScript(ctx context.Context, run *replay.Run, fault *replay.Fault, path string) error {
	comment := "Saved by 'diarchy plugin replay'."
	if fault != nil && fault.Step == nil {
		return errors.New("no step has caused the fault: it was in the state already")
	} else if fault != nil {
		comment += fmt.Sprintf("\n%.2000s", fault)
	}
	s, err := run.Script(ctx)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o777)
	}
	if err != nil {
		return err
	}
	return writeWhole(path, "script", func(w io.Writer) error {
		_, err := w.Write(s.File(comment))
		return err
	})
}
