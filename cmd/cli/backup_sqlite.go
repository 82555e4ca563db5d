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

	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/backup"
)

const backupSQLiteLong = `Turn the backup of a machine on SQLite into a plain database file, for the tools that you know.
It needs no cluster, and room for the database three times beside OUT.

FILE is a backup of one group, or with --group of a cluster. PROGRAM is the group's plugin or
the directory of its project, which loads the state. A newer version runs its migrations on it.
With deployed:GROUP and --signers, the program is fetched from the cluster.`

func backupSQLiteCommand() *cobra.Command {
	var group string
	var plugin pluginFlags
	cmd := &cobra.Command{
		Use: "sqlite FILE PROGRAM OUT [-- ARG…]", Short: "Turn a group's backup into a plain SQLite file", Long: backupSQLiteLong,
		Example: "  diarchy backup sqlite orders.backup ./orders orders.db\n  diarchy backup sqlite /mnt/backups ./orders orders.db --group orders --identity key.txt",
		Args:    beforeDash("FILE", "PROGRAM", "OUT"),
	}
	cmd.Flags().StringVar(&group, "group", "", "the group to take from a backup of a cluster")
	plugin.add(cmd)
	keysOf := identityFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		keys, err := keysOf()
		if err = cmp.Or(err, checkAbsent(args[2])); err != nil {
			return err
		}
		file, name, err := openCluster(cmd, args[:1])
		if err != nil {
			return err
		}
		defer file.Close()
		x := &sqliteExport{programs: replayPrograms{flags: &plugin, args: args[3:], output: cmd.ErrOrStderr()}, program: args[1], out: args[2]}
		err = backup.ReadOne(file, keys, group, func(archive io.Reader) error { return x.load(ctx, archive) })
		defer x.close()
		if err == nil {
			err = x.write(ctx)
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return errors.New("interrupted")
		case err != nil:
			return fmt.Errorf("%s: %w", name, err)
		}
		return x.report(cmd)
	}
	return cmd
}

// An sqliteExport lets a plugin load a backup, and write its pages.
type sqliteExport struct {
	programs     replayPrograms
	program, out string

	data    string // the machine's directory
	machine fsm.Machine
	opened  fsm.Opened
	info    replica.BackupInfo
	size    int64
}

func (x *sqliteExport) start(ctx context.Context) (err error) {
	if x.programs.dir, err = os.MkdirTemp("", "ds-"); err != nil { // short, because a socket's path has a length limit
		return err
	}
	beside, err := filepath.Abs(filepath.Dir(x.out)) // the temporary directory may be small, or in memory
	if err == nil {
		x.data, err = os.MkdirTemp(beside, filepath.Base(x.out)+".partial-")
	}
	if err != nil {
		return err
	}
	factory, err := x.programs.factory(ctx, x.program)
	if err != nil {
		return err
	}
	m, err := factory(ctx)
	if err != nil {
		return err
	}
	x.machine = m
	if x.opened, err = m.Open(fsm.WithDir(ctx, x.data)); err == nil && !x.opened.Capabilities.SQL {
		err = fmt.Errorf("the machine %q keeps no database", x.opened.Name)
	}
	return err
}

func (x *sqliteExport) load(ctx context.Context, archive io.Reader) (err error) {
	if err := x.start(ctx); err != nil {
		return fmt.Errorf("%s: %w", x.program, err)
	}
	x.info, err = replica.LoadBackup(ctx, archive, x.machine, x.opened.Name)
	return err
}

func (x *sqliteExport) write(ctx context.Context) error {
	pages, err := x.machine.Snapshot(fsm.WithPages(ctx))
	if err != nil {
		return fmt.Errorf("ask the machine for its pages: %w", err)
	}
	defer pages.Release()
	defer context.AfterFunc(ctx, x.programs.close)() // nothing else ends WriteTo
	return writeWhole(x.out, "database", func(w io.Writer) (err error) {
		x.size, err = pages.WriteTo(w)
		return err
	})
}

func (x *sqliteExport) report(cmd *cobra.Command) error {
	migrated := ""
	if x.opened.Version != x.info.MachineVersion {
		migrated = fmt.Sprintf("; version %s has written the backup, and version %s has loaded it", x.info.MachineVersion, x.opened.Version)
	}
	return done(cmd, map[string]any{"file": x.out, "size": x.size, "group": x.info.Group, "number": x.info.Number, "version": x.opened.Version},
		"%s (%s) has the state of group %s after command %d%s", x.out, bytesText(x.size), x.info.Group, x.info.Number, migrated)
}

// close ignores errors: the machine's state is thrown away, and RemoveAll does nothing with "".
func (x *sqliteExport) close() {
	if x.machine != nil {
		_ = x.machine.Close()
	}
	x.programs.close()
	_ = os.RemoveAll(x.programs.dir)
	_ = os.RemoveAll(x.data)
}
