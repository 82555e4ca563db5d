package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/census"
	"github.com/diarchy/diarchy/internal/node/replica"
)

const groupRevertLong = `Return a group to the build and the state from before its last deploy or upgrade, on all
replicas at once. That DISCARDS EVERY COMMAND SINCE. The leader first saves the present state as
a backup, and refuses commands meanwhile. If it cannot, the revert needs --i-accept-loss. As
after a restore, the group's sessions end, and its history gets a new id. Without --confirm,
it says how many commands would be discarded.

--confirm needs --from, which names the build to leave. The revert is refused if the group runs
another, as after a deploy that has failed and so has changed nothing.

To return only to the build, and keep the state, use 'diarchy deploy --back'.`

func groupRevertCommand() *cobra.Command {
	var confirm, from string
	var o client.RevertOptions
	cmd := &cobra.Command{
		Use: "revert GROUP [--from BUILD --confirm GROUP]", Short: "Roll back to the build and the state from before the last deploy",
		Long:    groupRevertLong,
		Example: "  diarchy group revert orders\n  diarchy group revert orders --from plugin:orders@2 --confirm orders",
		Args:    exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if from != "" && !strings.Contains(from, ":") {
				from = machineOfBuild(from)
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				return revert(ctx, cmd, t, args[0], from, confirm == args[0] && from != "", o)
			})
		},
	}
	cmd.Flags().StringVar(&confirm, "confirm", "", "the group's name, to confirm")
	cmd.Flags().StringVar(&from, "from", "", "the build to leave, as in 'diarchy deploy --history', or plugin:NAME")
	discardUnsavedFlag(cmd, &o.AcceptLoss)
	return cmd
}

func revert(ctx context.Context, cmd *cobra.Command, t *target, group, from string, confirmed bool, o client.RevertOptions) (err error) {
	limited, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	var r *pb.RevertResponse
	if from == "" {
		r, err = t.Group(group).TryRevert(limited)
	} else {
		r, err = t.Group(group).TryRevertFrom(limited, from)
	}
	if err != nil {
		return err
	}
	if !confirmed {
		t.warnOfRewind(limited, cmd, group)
		return usagef("group %s would return to %s; that discards %s. To go on, repeat with --from %s --confirm %[1]s",
			group, revertedTo(r), discarded(r), buildName(r.GetFromMachine()))
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "returning to %s\n", revertedTo(r))
	if t.given > 0 { // otherwise it may take as long as the state needs, like a restore
		ctx = limited
	}
	r, err = t.Group(group).RevertWith(ctx, from, o)
	if err != nil {
		return failedTrial(err)
	}
	if why := r.GetNotTried(); why != "" {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: the earlier state was restored without a trial:", why)
	}
	defer t.reportRewound(ctx, cmd, group)
	return done(cmd, r, "group %s has returned to %s; that has discarded %s. %s", group, revertedTo(r), discarded(r), discardedState(r))
}

func discardUnsavedFlag(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVar(to, "i-accept-loss", false, "discard the present state even if the leader cannot save it first")
}

// A discardReport is the response to a restore or a revert.
type discardReport interface {
	GetKept() string
	GetKeptNumber() uint64
	GetNotKept() string
}

func discardedState(r discardReport) string {
	if r.GetKept() == "" {
		return "The discarded state was NOT kept: " + cmp.Or(r.GetNotKept(), "a node runs the previous release")
	}
	return fmt.Sprintf("The discarded state, up to command %d, is kept in %s", r.GetKeptNumber(), r.GetKept())
}

func revertedTo(r *pb.RevertResponse) string {
	saved := time.Unix(0, r.GetSaved()).UTC().Format(time.RFC3339)
	return fmt.Sprintf("%s, with its state after command %d (saved %s)", buildName(r.GetToMachine()), r.GetNumber(), saved)
}

func discarded(r *pb.RevertResponse) string {
	if r.GetDiscarded() < 0 {
		return "all commands since, which cannot be counted, because the group was restored or recovered meanwhile"
	}
	return countOf(int(r.GetDiscarded()), "command")
}

// stepsRunAgain returns a warning if a group's database has migrations that a backup lacks. In any doubt it returns "",
// and leaves errors to the restore.
func stepsRunAgain(ctx context.Context, t *target, group, path string) string {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // others can be read only once
		return ""
	}
	asking, cancel := context.WithTimeout(ctx, min(t.timeout, 5*time.Second))
	defer cancel()
	s, _ := t.Group(group).Status(asking)
	if !slices.ContainsFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool { return r.GetNumber() > 0 }) {
		return "" // no deploy has changed any data, and a group that awaits its restore would let the query wait
	}
	found, err := t.Group(group).SelectFromLeader(asking, "select count(*) from diarchy_migrations", 1)
	if err != nil || len(found.Rows) != 1 {
		return ""
	}
	runs, _ := strconv.Atoi(strings.Trim(string(found.Rows[0]), "[]"))
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	backup := new(stepCounter)
	_, _ = replica.LoadBackup(ctx, f, backup, leadingMachine(s).GetName()) // the counter ends it
	if !backup.isDatabase || backup.steps >= runs {
		return ""
	}
	return fmt.Sprintf("the backup is from before migration %d, so the restore runs %s on it again. "+
		"To take the last deploy back instead, see 'diarchy group revert %s'", backup.steps+1, countOf(runs-backup.steps, "step"), group)
}

// A stepCounter is a machine that reads only the migrations of a snapshot.
type stepCounter struct {
	fsm.Machine
	steps      int
	isDatabase bool
}

func (c *stepCounter) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	c.steps, c.isDatabase = census.Steps(r)
	return errors.New("the rest is not needed")
}
