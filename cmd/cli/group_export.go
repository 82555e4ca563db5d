package cli

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/spf13/cobra"
)

const groupExportLong = `Write the oldest state that the group's leader still has, and all commands since, with their
times and callers, to FILE. 'diarchy plugin replay' runs them on this computer.

The group goes on meanwhile, and may also be halted. FILE must not exist, and appears only
when it is complete. With - as FILE, the export goes to standard output. It needs the same
right as a backup. Keep it as secret as one: it also has data that was deleted since.

With --data-dir it needs no cluster, and reads a replica that does not run: any of a stopped
node, or one that a node has kept, as after a failover. If several have the name, give one of
their directories as GROUP. The replica is not changed: a copy is made in TMPDIR.`

func groupExportCommand() *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use: "export GROUP FILE", Short: "Save a group's recent history, to replay it locally", Long: groupExportLong,
		Example: "  diarchy group export orders orders.export\n  diarchy group export orders lost.export --data-dir /var/lib/diarchy",
		Args:    exactly("GROUP", "FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("data-dir") {
				return exportLocal(cmd, dataDir, args[0], args[1])
			}
			return download{what: "export", take: (*client.Group).Export, explain: explainNoExport}.run(cmd, args[0], args[1], func(r *pb.SnapshotReport) error {
				e := r.GetExport()
				return done(cmd, r, "%s (%s) has group %s %s", args[1], bytesText(r.GetBytes()), args[0],
					reachText(e.GetAfterNumber(), e.GetAfterTime(), r.GetNumber(), e.GetTime(), e.GetUnexecuted()))
			})
		},
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "read a replica that does not run from this data directory, without a cluster")
	return cmd
}

func exportLocal(cmd *cobra.Command, dataDir, group, path string) error {
	if dataDir == "" {
		return usagef("--data-dir is empty: expected a node's data directory")
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	temp, err := os.MkdirTemp("", "diarchy-export-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	var from string
	var rep service.SnapshotReport
	export := func(w io.Writer) (err error) {
		from, rep, err = framework.ExportLocal(ctx, framework.ExportConfig{DataDir: dataDir, Group: group, TempDir: temp, Engines: engines}, w)
		return err
	}
	if path == "-" {
		return export(rawOutput(cmd))
	}
	if err := checkAbsent(path); err != nil {
		return err
	}
	if err := writeWhole(path, "export", export); err != nil {
		return err
	}
	return done(cmd, map[string]any{"directory": from, "bytes": rep.Bytes, "position": rep.Position},
		"%s (%s) has the log of %s, up to position %d", path, bytesText(rep.Bytes), from, rep.Position)
}

func explainNoExport(err error, group string) error {
	return fmt.Errorf("%w; a large state needs more time, and 'diarchy group status %s' shows whether there is a leader", err, group)
}

// reachText says from where to where an export reaches.
func reachText(afterNumber uint64, afterTime int64, number uint64, lastTime int64, unexecuted bool) string {
	moment := func(number uint64, t int64) string {
		if t == 0 {
			return fmt.Sprint("command ", number)
		}
		return fmt.Sprintf("command %d (%s)", number, time.Unix(0, t).UTC().Format(time.RFC3339))
	}
	text := "from its beginning"
	if afterNumber != 0 {
		text = "from the state after " + moment(afterNumber, afterTime)
	}
	if text += " to " + moment(number, lastTime); unexecuted {
		text += ", and what its machine has not executed yet"
	}
	return text
}
