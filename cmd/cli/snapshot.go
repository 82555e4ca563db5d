package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/base/files/durable"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/spf13/cobra"
)

func snapshotCommand(stdio) *cobra.Command {
	return parent(&cobra.Command{
		Use: "snapshot", Short: "Save, restore and inspect backups of a group's state",
		Example: "  diarchy group snapshot save orders orders.backup",
	}, snapshotSaveCommand(), snapshotRestoreCommand(), snapshotInspectCommand())
}

func snapshotSaveCommand() *cobra.Command {
	var stale bool
	cmd := &cobra.Command{
		Use: "save GROUP FILE", Short: "Write a backup of a group's state",
		Long: "Write a backup of a group's state to FILE. FILE must not exist, and appears only when\n" +
			"the backup is complete. With - as FILE, the backup goes to standard output.\n\n" +
			"With --stale the backup is the state of one replica, on the node given by --addr. It\n" +
			"needs no quorum, but may lack acknowledged writes. Use it for a group that has lost\n" +
			"its quorum, on the replica with the highest NUMBER in 'diarchy group status'.",
		Example: "  diarchy group snapshot save orders orders.backup\n  diarchy group snapshot save orders orders.backup --stale --addr n2.internal:7960",
		Args:    exactly("GROUP", "FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := oneAddress(cmd, "--stale"); stale && err != nil {
				return err
			}
			take := (*client.Group).SaveSnapshot
			if stale {
				take = (*client.Group).SaveStaleSnapshot
				fmt.Fprintln(cmd.ErrOrStderr(), "warning: a stale backup may lack acknowledged writes. A replica that has restarted without a quorum "+
					"has only its last snapshot: keep its data directory, from which 'diarchy group recover' also gets the rest")
			}
			return download{what: "backup", take: take, explain: explainNoBackup}.run(cmd, args[0], args[1], func(r *pb.SnapshotReport) error {
				return done(cmd, r, "group %s up to command %d (%s of machine %s) is in %s", args[0], r.GetNumber(), bytesText(r.GetBytes()), orDash(r.GetMachineName()), args[1])
			})
		},
	}
	cmd.Flags().BoolVar(&stale, "stale", false, "save the state of this one node's replica, without a quorum")
	return cmd
}

var errNotBegun = errors.New("not begun in time")

// A download gets a backup or an export of a group.
type download struct {
	what string
	take func(*client.Group, context.Context, io.Writer) (*pb.SnapshotReport, error)
	// explain adds the next step to the error of one that has not begun in time.
	explain func(err error, group string) error
}

// run writes to a new file and then calls "saved", or to standard output if the path is "-".
func (d download) run(cmd *cobra.Command, group, path string, saved func(*pb.SnapshotReport) error) error {
	if path == "-" {
		return follow(cmd, func(ctx context.Context, t *target) error {
			_, err := d.copyTo(ctx, t, group, rawOutput(cmd), progress(cmd, "saved"))
			return err
		})
	}
	if err := checkAbsent(path); err != nil {
		return err
	}
	return follow(cmd, func(ctx context.Context, t *target) error {
		var report *pb.SnapshotReport
		if err := writeWhole(path, d.what, func(w io.Writer) (err error) {
			report, err = d.copyTo(ctx, t, group, w, progress(cmd, "saved"))
			return err
		}); err != nil {
			return err
		}
		return saved(report)
	})
}

// singleFile is a store for one backup under a name that the user has chosen.
type singleFile struct {
	backup.Dir
	path string
}

func (s *singleFile) Location(string) string { return s.path }

func (s *singleFile) Put(ctx context.Context, tmp, _ string) error {
	return s.Dir.Put(ctx, tmp, filepath.Base(s.path))
}

type temporary struct{ *os.File }

func (t *temporary) Close() error { return errors.Join(t.File.Close(), os.Remove(t.Name())) }

func checkAbsent(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s exists: choose another file, or remove it first", path)
	}
	return nil
}

// writeWhole writes a temporary file that only its owner can read, and gives it its final name when it is complete.
// The file has a group's data unencrypted, so it must not join encrypted backups, which may be copied anywhere.
func writeWhole(path, what string, write func(io.Writer) error) error {
	if dir := filepath.Dir(path); backup.IsEncrypted(context.Background(), backup.Dir(dir)) {
		return fmt.Errorf("%s has encrypted backups, and this %s would not be encrypted: choose another directory; nothing was written", dir, what)
	}
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".partial-*")
	if err != nil {
		return fmt.Errorf("write the %s: %w", what, err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := write(f); err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("write the %s: %w", what, err)
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}

// copyTo writes the bytes as they arrive. After an error, w may have only a part of them.
func (d download) copyTo(ctx context.Context, t *target, group string, w io.Writer, tell func(int64)) (*pb.SnapshotReport, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The timeout applies only to the start of the transfer.
	late := time.AfterFunc(t.timeout, func() { cancel(errNotBegun) })
	report, err := d.take(t.Group(group), ctx, &counted{w: w, report: func(n int64) {
		late.Stop()
		tell(n)
	}})
	late.Stop()
	if err != nil && context.Cause(ctx) == errNotBegun {
		return nil, fmt.Errorf("no %s started within --timeout %s: %w", d.what, t.timeout, d.explain(err, group))
	}
	return report, err
}

// explainNoBackup adds the next step to the error of a backup that has not begun in time.
func explainNoBackup(err error, group string) error {
	switch client.CodeOf(err) {
	case pb.CodeNoQuorum, pb.CodeNotLeader:
		return fmt.Errorf("%w; 'diarchy group snapshot save --stale' saves one replica's state, without a quorum", err)
	case pb.CodeOutcomeUnknown:
		return fmt.Errorf("%w; a large state needs more time, and 'diarchy group status %s' shows whether there is a leader (if not, see 'diarchy group snapshot save --stale')", err, group)
	}
	return err
}

// openBackup opens the backup of a group: a file, or standard input if the path is "-". It refuses
// Diarchy's other archives before any node is asked.
func openBackup(cmd *cobra.Command, path string) (io.ReadCloser, error) {
	f := io.NopCloser(cmd.InOrStdin())
	if path != "-" {
		if isStore(path) {
			return nil, fmt.Errorf("%s is not a local file: the commands of 'diarchy backup' read the backups of clusters in directories and in S3", path)
		}
		var err error
		if f, err = os.Open(path); err != nil {
			return nil, fmt.Errorf("read the backup: %w", err)
		}
	}
	r := bufio.NewReader(f)
	head, _ := r.Peek(r.Size()) // the next read reports the error again
	if what, ours := replica.DescribeFile(head); what != "" && !ours {
		return nil, errors.Join(fmt.Errorf("%s is %s", path, what), f.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{r, f}, nil
}

func snapshotRestoreCommand() *cobra.Command {
	var confirm string
	var o client.RestoreOptions
	var accessOf func(bool) (*bool, error)
	cmd := &cobra.Command{
		Use: "restore GROUP FILE --confirm GROUP", Short: "Replace a group's state by a backup",
		Long: "Replace the state of a live group by a backup, on all replicas at once. The group's\n" +
			"sessions end, and its history gets a new id. Repeat the group's name to confirm.\n" +
			"With - as FILE, the backup comes from standard input.\n\n" +
			"The leader first saves the present state, and refuses commands meanwhile. If it cannot,\n" +
			"the restore needs --i-accept-loss. A group that has data, or awaits a restore, takes\n" +
			"another group's backup only with --from-group.\n\n" +
			"A backup of the group system has the list of all groups. Restoring it creates the groups\n" +
			"that the cluster lacks, and changes nothing else. They refuse commands and reads until\n" +
			"you restore their own backups.\n" +
			"If it is another cluster's and has access rules, it needs --access or --no-access.",
		Example: "  diarchy group snapshot restore orders orders.backup --confirm orders", Args: exactly("GROUP", "FILE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if o.Access, err = accessOf(args[0] == service.SystemGroup); err != nil {
				return err
			}
			warn := func(ctx context.Context, t *target) {
				if again := stepsRunAgain(ctx, t, args[0], args[1]); again != "" {
					fmt.Fprintln(cmd.ErrOrStderr(), "warning: "+again)
				}
			}
			if confirm != args[0] {
				_ = follow(cmd, func(ctx context.Context, t *target) error { // the refusal needs no node
					t.warnOfRewind(ctx, cmd, args[0])
					warn(ctx, t)
					return nil
				})
				return usagef("to replace all that group %s holds, repeat its name: --confirm %s", args[0], args[0])
			}
			f, err := openBackup(cmd, args[1])
			if err != nil {
				return err
			}
			defer f.Close()
			return follow(cmd, func(ctx context.Context, t *target) error {
				warn(ctx, t)
				r, err := t.restore(ctx, args[0], &counted{r: f, report: progress(cmd, "sent")}, o)
				if err != nil {
					return err
				}
				if why := r.GetNotTried(); why != "" {
					fmt.Fprintln(cmd.ErrOrStderr(), "warning: the backup was restored without a trial:", why)
				}
				if c := r.GetCatalogue(); c != nil {
					return done(cmd, r, "%s", catalogueText(c))
				}
				defer t.reportRewound(ctx, cmd, args[0])
				text := fmt.Sprintf("group %s is restored, machine %s; its commands continue after number %d", args[0], orDash(r.GetMachineName()), r.GetNumber())
				if r.GetKept() != "" || r.GetNotKept() != "" {
					text += ". " + discardedState(r)
				}
				return done(cmd, r, "%s", text)
			})
		},
	}
	cmd.Flags().StringVar(&confirm, "confirm", "", "the group's name, to confirm")
	cmd.Flags().StringVar(&o.FromGroup, "from-group", "", "the group that the backup is of, if that is another one")
	discardUnsavedFlag(cmd, &o.AcceptLoss)
	anyVersionFlag(cmd, &o.AnyVersion)
	inheritAccessFlag(cmd, &o.InheritAccess)
	accessOf = restoreAccessFlags(cmd)
	return cmd
}

// restoreAccessFlags adds the flags that decide on a backup's access rules. The returned function returns nil if neither
// was given. Its argument says whether the system group, which has the rules, is restored.
func restoreAccessFlags(cmd *cobra.Command) func(withSystem bool) (*bool, error) {
	with := cmd.Flags().Bool("access", false, "restore the backup's access rules: this cluster then accepts its tokens, also those that were revoked since")
	without := cmd.Flags().Bool("no-access", false, "leave the backup's access rules out")
	return func(withSystem bool) (*bool, error) {
		switch {
		case *with && *without:
			return nil, usagef("give either --access or --no-access")
		case *with && !withSystem:
			return nil, usagef("--access needs the group %s, which has the access rules", service.SystemGroup)
		case !withSystem, !*with && !*without:
			return nil, nil
		}
		return with, nil
	}
}

func (t *target) restore(ctx context.Context, group string, backup io.Reader, o client.RestoreOptions) (rep *pb.SnapshotReport, err error) {
	r := &counted{r: backup}
	err = t.whileTransferring(ctx, leaderOfGroup(group), r, func(ctx context.Context) (err error) {
		rep, err = t.Group(group).Restore(ctx, r, o)
		return err
	})
	return rep, failedTrial(err)
}

// catalogueText says what was restored from a backup of the system group.
func catalogueText(c *pb.CatalogueReport) string {
	created := countOf(len(c.GetCreated()), "group") + " created again"
	if len(c.GetCreated()) > 0 {
		created += ": " + strings.Join(c.GetCreated(), ", ")
	}
	text := fmt.Sprintf("%s; %d existed", created, len(c.GetExisted()))
	if n := len(c.GetAccess()); n > 0 {
		text += "; access rules restored: " + strings.Join(c.GetAccess(), ", ")
	}
	return text
}

func snapshotInspectCommand() *cobra.Command {
	return &cobra.Command{
		Use: "inspect FILE", Short: "Check a backup file and describe it; needs no running node",
		Long: "Check a backup file and describe it. This needs no running node.\n\n" +
			"For each consumer it prints the newest id: the backup's state includes the effects of the\n" +
			"consumer's events through that id, and of no later one.",
		Example: "  diarchy group snapshot inspect orders.backup", Args: exactly("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := openBackup(cmd, args[0])
			if err != nil {
				return err
			}
			defer f.Close()
			b, err := replica.InspectBackup(f)
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			members := ""
			for _, m := range b.Members {
				members += fmt.Sprintf("%s (%s) ", m.ID, m.Suffrage)
			}
			rows := [][]string{
				{"Group", b.Group}, {"Group id", b.GroupID.String()}, {"Taken", b.Taken.UTC().String()},
				{"Command number", fmt.Sprint(b.Number)}, {"Position", fmt.Sprint(b.Position)}, {"History", b.History.String()},
				{"Machine", orDash(b.MachineName) + " " + b.MachineVersion}, {"State", bytesText(b.Bytes)}, {"Members then", orDash(members)},
			}
			for _, c := range b.Consumers {
				rows = append(rows, []string{"Consumer " + c.Name, fmt.Sprintf("newest %s, %s in its backlog", c.Newest, countOf(c.Events, "event"))})
			}
			return table(cmd, b, []string{"FIELD", "VALUE"}, rows)
		},
	}
}

// counted is a reader or writer that reports how many bytes have passed through it.
type counted struct {
	r      io.Reader
	w      io.Writer
	n      int64
	report func(int64)
}

func (c *counted) count(n int) {
	c.n += int64(n)
	c.report(c.n)
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.count(n)
	return n, err
}

func (c *counted) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.count(n)
	return n, err
}

// progress returns a function that prints the size of a transfer every 16 MiB.
func progress(cmd *cobra.Command, verb string) func(int64) {
	const step = 16 << 20
	next := int64(step)
	return func(n int64) {
		if n >= next {
			fmt.Fprintf(cmd.ErrOrStderr(), "%s %s\n", verb, bytesText(n))
			next = n + step
		}
	}
}
