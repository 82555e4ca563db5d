package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/node/replica"
)

const backupSQLiteLong = `Turn the backup of a state machine on SQLite into a plain database file, for the tools that you know.
It needs no cluster, but free space of three times the database's size beside OUT.

FILE is a backup of one group, or with --group of a cluster. PROGRAM is the group's plugin or
the directory of its project, which loads the state. A newer version runs its migrations on it.
With deployed:GROUP and --signers, the build is fetched from the cluster.

With --until, FILE is the destination of a continuous backup, and PROGRAM executes the log of --group
on this computer. deployed:GROUP then means the builds in that destination, each for its own commands.`

func backupSQLiteCommand() *cobra.Command {
	var x sqliteExport
	var plugin pluginFlags
	cmd := &cobra.Command{
		Use: "sqlite FILE PROGRAM OUT [-- ARG…]", Short: "Turn a group's backup into a plain SQLite file", Long: backupSQLiteLong,
		Example: "  diarchy backup sqlite orders.backup ./orders orders.db\n" +
			"  diarchy backup sqlite /mnt/backups ./orders orders.db --group orders --identity key.txt\n" +
			"  diarchy backup sqlite s3://backups/prod deployed:orders orders.db --group orders --until latest --signers signers",
		Args: beforeDash("FILE", "PROGRAM", "OUT"),
	}
	cmd.Flags().StringVar(&x.group, "group", "", "the group to take from a backup of a cluster")
	cmd.Flags().BoolVar(&x.anyVersion, "any-version", false, "with --until: go on even if PROGRAM's results differ from the group's")
	untilFlags(cmd)
	plugin.add(cmd)
	keysOf := identityFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if x.keys, err = keysOf(); err != nil {
			return err
		}
		load, err := x.loader(cmd)
		if err != nil {
			return err
		}
		if err := checkNoCompanions(args[2]); err != nil {
			return err
		}
		return withLocalMachine(cmd, &plugin, args, func(ctx context.Context, m *localMachine) error {
			x.localMachine = m
			if err := load(ctx, cmd, args[0]); err != nil {
				return err
			}
			return x.write(ctx, cmd)
		})
	}
	return cmd
}

// checkNoCompanions looks for the files that a deleted database may have left. SQLite would apply them to a new one of its name.
func checkNoCompanions(database string) error {
	for _, end := range []string{"-wal", "-journal"} {
		if info, err := os.Stat(database + end); err == nil && info.Size() > 0 {
			return fmt.Errorf("%s belongs to an earlier database, and SQLite would apply it to the new one: "+
				"choose another file, or remove it first", database+end)
		}
	}
	return nil
}

// An sqliteExport lets a plugin load a backup, and write its pages.
type sqliteExport struct {
	*localMachine
	group      string
	keys       []backup.Identity
	anyVersion bool

	info replica.BackupInfo
}

// loader returns the method that the flags ask for.
func (x *sqliteExport) loader(cmd *cobra.Command) (func(context.Context, *cobra.Command, string) error, error) {
	switch until, _ := cmd.Flags().GetString("until"); {
	case until == "" && (x.anyVersion || cmd.Flags().Changed("line")):
		return nil, usagef("--line and --any-version need --until")
	case until == "":
		return x.loadFile, nil
	case x.group == "":
		return nil, usagef("--until needs --group")
	}
	return x.loadMoment, nil
}

func (x *sqliteExport) loadFile(ctx context.Context, cmd *cobra.Command, path string) error {
	file, name, err := openCluster(cmd, []string{path})
	if err != nil {
		return err
	}
	defer file.Close()
	err = backup.ReadOne(file, x.keys, x.group, func(archive io.Reader) (err error) {
		if err = x.start(ctx); err == nil {
			x.info, err = replica.LoadBackup(ctx, archive, x.machine, x.opened.Name)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// loadMoment plays the log into an ordinary backup, as a node does for a restore.
func (x *sqliteExport) loadMoment(ctx context.Context, cmd *cobra.Command, location string) error {
	place, err := placeOf(cmd, []string{location})
	if err != nil {
		return err
	}
	moment, err := momentOf(ctx, cmd, place, x.keys)
	if err != nil {
		return err
	}
	play := backup.LocalPlay{Until: moment.Until, AnyVersion: x.anyVersion}
	if play.Plan, err = moment.PlanOf(ctx, x.group); err != nil {
		return err
	}
	x.programs.flags.archived = play.Plan
	if play.Machines, err = x.programs.choice(ctx, x.program, nil); err != nil {
		return fmt.Errorf("%s: %w", x.program, err)
	}
	if play.Dir, err = os.MkdirTemp(x.dir, "play-"); err != nil {
		return err
	}
	file, err := os.CreateTemp(x.dir, "backup-")
	if err != nil {
		return err
	}
	defer file.Close()
	played, arrival, err := play.To(ctx, file)
	if err = errors.Join(err, os.RemoveAll(play.Dir)); err != nil {
		return fmt.Errorf("%s: %w", location, err)
	}
	fmt.Fprintln(cmd.ErrOrStderr(), "played", arrival)
	factory, err := play.Machines(played.Played.Machine)
	if err == nil {
		err = x.open(ctx, factory)
	}
	if err == nil {
		x.info, err = replica.LoadBackup(ctx, file, x.machine, x.opened.Name)
	}
	return err
}

func (x *sqliteExport) write(ctx context.Context, cmd *cobra.Command) error {
	pages, err := x.machine.Snapshot(fsm.WithPages(ctx))
	if err != nil {
		return fmt.Errorf("ask the machine for its pages: %w", err)
	}
	defer pages.Release()
	var size int64
	if err := x.writeOut(ctx, "database", func(w io.Writer) (err error) {
		size, err = pages.WriteTo(w)
		return err
	}); err != nil {
		return err
	}
	state := fmt.Sprintf("the state of group %s after command %d", x.info.Group, x.info.Number)
	if x.info.Group == "" {
		state = "the imported state"
	}
	if x.opened.Version != x.info.MachineVersion {
		state += fmt.Sprintf("; version %s has written the backup, and version %s has loaded it", x.info.MachineVersion, x.opened.Version)
	}
	value := map[string]any{"file": x.out, "size": size, "group": x.info.Group, "number": x.info.Number, "version": x.opened.Version}
	return done(cmd, value, "%s (%s) has %s", x.out, bytesText(size), state)
}

// A localMachine is a machine on SQLite that runs on this computer, to turn one file into another.
type localMachine struct {
	programs     replayPrograms
	program, out string
	dir          string // for large files. It is beside "out", because the temporary directory may be small, or in memory

	machine fsm.Machine
	opened  fsm.Opened
}

// withLocalMachine takes the arguments FILE PROGRAM OUT [ARG…]. It leaves nothing behind but what the function writes to OUT.
func withLocalMachine(cmd *cobra.Command, plugin *pluginFlags, args []string, work func(context.Context, *localMachine) error) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	m := &localMachine{programs: replayPrograms{flags: plugin, args: args[3:], output: cmd.ErrOrStderr()}, program: args[1], out: args[2]}
	defer m.close()
	beside, err := filepath.Abs(filepath.Dir(m.out))
	if err = cmp.Or(err, checkAbsent(m.out)); err != nil {
		return err
	}
	if m.dir, err = os.MkdirTemp(beside, filepath.Base(m.out)+".partial-"); err != nil {
		return err
	}
	if m.programs.dir, err = shorttemp.Mkdir("ds-"); err != nil {
		return err
	}
	if err = work(ctx, m); err != nil && ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

func (m *localMachine) start(ctx context.Context) error {
	factory, err := m.programs.factory(ctx, m.program)
	if err != nil {
		return fmt.Errorf("%s: %w", m.program, err)
	}
	return m.open(ctx, factory)
}

func (m *localMachine) open(ctx context.Context, factory fsm.Factory) error {
	data, err := os.MkdirTemp(m.dir, "machine-")
	if err != nil {
		return err
	}
	machine, err := factory(ctx)
	if err == nil {
		m.machine = machine
		m.opened, err = machine.Open(fsm.WithDir(ctx, data))
	}
	if err == nil && !m.opened.Capabilities.SQL {
		err = fmt.Errorf("the machine %q keeps no database", m.opened.Name)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", m.program, err)
	}
	return nil
}

// writeOut is for a function that writes one of the machine's snapshots.
func (m *localMachine) writeOut(ctx context.Context, what string, write func(io.Writer) error) error {
	defer context.AfterFunc(ctx, m.programs.close)() // nothing else ends WriteTo
	return writeWhole(m.out, what, write)
}

// close ignores errors: the machine's state is thrown away, and RemoveAll does nothing with "".
func (m *localMachine) close() {
	if m.machine != nil {
		_ = m.machine.Close()
	}
	m.programs.close()
	_ = os.RemoveAll(m.programs.dir)
	_ = os.RemoveAll(m.dir)
}
