package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

const groupPurgeLong = `Remove data that the state machine has deleted from the files and caches of all members, while
clients write. This replaces the group's log and snapshots, and deletes its earlier states, so
'diarchy group revert' no longer works. Every member must be running.

Without --confirm, the command only shows what it would delete and what it would leave.
It always lists where deleted data may remain, such as in backups.

A large state takes minutes, so it waits without a limit unless you give --timeout. If it fails
or is interrupted, run it again. docs/operating/deleting-data.md has the procedure.

--dry-run exits with 1 if something stands in the way.`

func groupPurgeCommand() *cobra.Command {
	var p purging
	cmd := &cobra.Command{
		Use: "purge GROUP --confirm GROUP", Short: "Remove deleted data from a group's log, snapshots and other files", Long: groupPurgeLong,
		Example: "  diarchy group purge orders --dry-run\n  diarchy group purge orders --confirm orders", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if p.confirm != "" && p.confirm != args[0] {
				return usagef("to purge group %s, repeat its name: --confirm %[1]s", args[0])
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				p.cmd, p.t, p.group = cmd, t, t.Group(args[0])
				return p.run(ctx)
			})
		},
	}
	cmd.Flags().StringVar(&p.confirm, "confirm", "", "the group's name, to confirm")
	cmd.Flags().BoolVar(&p.isDryRun, "dry-run", false, "change nothing, and list what stands in the way, or what would be deleted and left")
	return cmd
}

// purging is one run of 'diarchy group purge'.
type purging struct {
	cmd      *cobra.Command
	t        *target
	group    *client.Group
	confirm  string
	isDryRun bool
}

// purgeRow is what the command prints as JSON.
type purgeRow struct {
	Group  string `json:"group"`
	Purged bool   `json:"purged"`
	service.PurgeReport
}

func (p *purging) row(m *pb.PurgeResponse) purgeRow {
	return purgeRow{p.group.Name(), len(m.GetNodes()) > 0, service.PurgeReport{
		Number: m.GetNumber(), Nodes: m.GetNodes(), Copies: m.GetCopies(), Remains: m.GetRemains(), Obstacles: m.GetObstacles(),
	}}
}

func bulleted(lines []string) string { return "\n  - " + strings.Join(lines, "\n  - ") }

func (p *purging) run(ctx context.Context) error {
	asking, cancel := context.WithTimeout(ctx, p.t.timeout)
	defer cancel()
	m, err := p.group.TryPurge(asking)
	if err != nil {
		return err
	}
	r := p.row(m)
	if len(r.Obstacles) > 0 {
		return p.refuse(r)
	}
	plan := fmt.Sprintf("a purge of group %s deletes:%s", r.Group, bulleted(append([]string{
		fmt.Sprintf("the log and snapshots: 'group tail', 'group events' and 'group export' lose all commands up to %d", r.Number),
		"the states from before upgrades: 'group revert' no longer works",
		"the results of earlier commands: a late retry gets result_gone",
	}, r.Copies...)))
	if p.isDryRun || p.confirm == "" {
		if err := done(p.cmd, r, "%s\nand leaves:%s\nnothing was changed", plan, bulleted(r.Remains)); err != nil || p.isDryRun {
			return err
		}
		return usagef("to purge group %s, repeat its name: --confirm %[1]s", r.Group)
	}
	if out := stagesTo(p.cmd); out != nil {
		fmt.Fprintln(out, plan)
	}
	if p.t.given > 0 {
		ctx = asking
	}
	if r, err = p.carryOut(ctx); err != nil {
		return err
	}
	return done(p.cmd, r, "group %s is purged on %s, up to command %d\ndeleted data may remain in:%s",
		r.Group, strings.Join(r.Nodes, ", "), r.Number, bulleted(r.Remains))
}

// refuse lists the obstacles. They are the answer to a dry run, and otherwise an error.
func (p *purging) refuse(r purgeRow) error {
	text := fmt.Sprintf("group %s cannot be purged now, and nothing was changed:%s", r.Group, bulleted(r.Obstacles))
	refusal := &client.Error{Code: pb.CodeConflict, Message: text + "\n'diarchy group status " + r.Group + "' shows more"}
	if !p.isDryRun {
		return refusal
	}
	if err := done(p.cmd, r, "%s", text); err != nil {
		return err
	}
	return &silent{refusal}
}

// purgeProgress tells the steps of a purge apart by the group's era.
type purgeProgress struct{ before *pb.GroupInfo }

// stage returns "" for a status that could not be read.
func (p *purgeProgress) stage(status *pb.GroupStatusResponse) string {
	info := status.GetInfo()
	if info == nil {
		return ""
	}
	if p.before == nil {
		p.before = info
	}
	switch {
	case info.GetSwitch() != nil:
		return "step 2 of 3: replacing the log and snapshots; 'diarchy group status " + info.GetSpec().GetName() + "' shows it as an engine switch"
	case info.GetEra() == p.before.GetEra():
		return "step 1 of 3: checking the state, and waiting for the continuous backup if there is one"
	}
	return "step 3 of 3: cleaning the files of each node in turn"
}

// carryOut shows the progress while it waits.
func (p *purging) carryOut(ctx context.Context) (r purgeRow, err error) {
	var progress purgeProgress
	w := wait{every: 200 * time.Millisecond, out: stagesTo(p.cmd), look: func(ctx context.Context) sight {
		status, _ := p.group.Status(ctx) // the request itself reports failures
		return sight{stage: progress.stage(status)}
	}}
	err = w.run(ctx, func(ctx context.Context) error {
		m, err := p.group.Purge(ctx, p.confirm)
		r = p.row(m)
		return err
	})
	switch {
	case err == nil || client.HappenedOf(err) != client.Maybe:
		return r, err
	case ctx.Err() != nil || client.CodeOf(err) != pb.CodeOutcomeUnknown:
		err = fmt.Errorf("stopped waiting, and the purge of group %s may be incomplete: %w", r.Group, err)
	}
	return r, &repeatable{err, "the same command again"}
}
