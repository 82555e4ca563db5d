package cli

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/internal/app/sqlimport"
	"github.com/diarchy/diarchy/internal/node/replica"
)

const backupFromSQLiteLong = `Turn a plain SQLite file into a backup, which 'diarchy group snapshot restore' loads into a group.
It needs no cluster, but free space of twice the database's size beside OUT. FILE is not changed.

PROGRAM is the plugin of a state machine on SQLite, or the directory of its project. Its migrations make
the schema, and FILE gives the rows, with their rowids, the counters of AUTOINCREMENT, and timers.
Tables and columns are matched by name. No trigger fires. OUT is written only if the constraints,
the foreign keys and the state machine's invariant hold.

With deployed:GROUP and --signers, the build is fetched from the cluster.`

func backupFromSQLiteCommand() *cobra.Command {
	var o sqlimport.Options
	var plugin pluginFlags
	cmd := &cobra.Command{
		Use: "from-sqlite FILE PROGRAM OUT [-- ARG…]", Short: "Turn a plain SQLite file into a group's backup", Long: backupFromSQLiteLong,
		Example: "  diarchy backup from-sqlite orders.db ./orders orders.backup\n" +
			"  diarchy backup from-sqlite shop.db ./orders orders.backup --drop-field audit --drop-field items.note",
		Args: beforeDash("FILE", "PROGRAM", "OUT"),
	}
	cmd.Flags().StringArrayVar(&o.Drop, "drop-field", nil, "leave out this TABLE or TABLE.COLUMN of the file; may be repeated")
	cmd.Flags().BoolVar(&o.AcceptLoss, "i-accept-loss", false, "import values that a column's type changes, as from '007' to 7")
	plugin.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.Source = args[0]
		if _, err := os.Stat(o.Source); err != nil { // before a program is built in vain
			return err
		}
		return withLocalMachine(cmd, &plugin, args, func(ctx context.Context, m *localMachine) error { return importSQLite(ctx, cmd, m, o) })
	}
	return cmd
}

func importSQLite(ctx context.Context, cmd *cobra.Command, m *localMachine, o sqlimport.Options) (err error) {
	if err := m.start(ctx); err != nil {
		return err
	}
	if o.Dir, err = os.MkdirTemp(m.dir, "import-"); err != nil {
		return err
	}
	report, err := sqlimport.Run(ctx, m.machine, m.opened, o)
	if err != nil {
		return fmt.Errorf("%s: %w", o.Source, err)
	}
	spool, err := os.CreateTemp(m.dir, "payload-")
	if err != nil {
		return err
	}
	defer spool.Close()
	write := func(w io.Writer) error { return replica.WriteBackup(ctx, w, m.machine, m.opened, spool) }
	if err := m.writeOut(ctx, "backup", write); err != nil {
		return err
	}
	for _, warning := range report.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: "+warning)
	}
	value := struct {
		File string `json:"file"`
		sqlimport.Report
	}{m.out, report}
	return done(cmd, value, "%s has %s in %s, and %s. To load it:\n  diarchy group snapshot restore GROUP %[1]s --confirm GROUP",
		m.out, countOf(int(report.Rows), "row"), countOf(report.Tables, "table"), countOf(int(report.Timers), "timer"))
}
