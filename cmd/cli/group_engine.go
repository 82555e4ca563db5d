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
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

const groupEngineLong = `Move a group to another engine, another durability or other options of its engine, while
clients write. What you leave out stays as it is, but another engine begins without options.
Every member must be running, and have the engine. docs/engines/switching.md has the steps and limits.

The command shows the progress until the switch is finished. That takes as long as a
snapshot, so it waits without a limit unless you give --timeout. The cluster goes on by
itself if the command ends earlier; run it again to wait again.

--dry-run exits with 1 if something stands in the way.`

func groupEngineCommand() *cobra.Command {
	var o client.SwitchOptions
	cmd := &cobra.Command{
		Use: "engine GROUP [ENGINE]", Short: "Switch a running group to another engine, durability or options",
		Long: groupEngineLong + "\n\nThis binary has the engines " + strings.Join(engineNames(), ", ") + ".",
		Example: "  diarchy group engine orders vsr --dry-run\n  diarchy group engine orders vsr\n  diarchy group engine orders --durability memory --option pipeline=4\n" +
			"  diarchy group engine orders raft --wait=false\n  diarchy group engine orders --cancel",
		Args: between([]string{"GROUP"}, []string{"ENGINE"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				o.Engine = args[1]
			}
			switch changes := o.Engine != "" || o.Durability != "" || len(o.Options) > 0; {
			case o.Cancel && (changes || o.DryRun):
				return usagef("--cancel takes only the group's name")
			case !o.Cancel && !changes:
				return usagef("'diarchy group engine' needs an engine (%s), --durability, --option or --cancel; 'diarchy group status %s' shows what the group runs on",
					strings.Join(engineNames(), ", "), args[0])
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				return (&switching{cmd, t, t.Group(args[0]), o}).run(ctx)
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Durability, "durability", "", "disk, or memory if the engine supports it (default: as it is)")
	f.StringToStringVar(&o.Options, "option", nil, "change a setting of the engine, KEY=VALUE, or remove it with KEY=; may be repeated")
	f.BoolVar(&o.Wait, "wait", true, "wait until the switch is finished; with --wait=false, only begin it")
	f.BoolVar(&o.DryRun, "dry-run", false, "change nothing, and list what stands in the way")
	f.BoolVar(&o.Cancel, "cancel", false, "cancel a switch that is not decided yet")
	complete(cmd, "durability", "disk", "memory")
	return cmd
}

// switching is one run of 'diarchy group engine'.
type switching struct {
	cmd   *cobra.Command
	t     *target
	group *client.Group
	o     client.SwitchOptions
}

// switchRow is what the command prints as JSON.
type switchRow struct {
	Group string `json:"group"`
	service.SwitchReport
}

func (s *switching) run(ctx context.Context) error {
	asking, cancel := context.WithTimeout(ctx, s.t.timeout)
	defer cancel()
	first := s.o
	first.Wait, first.DryRun = false, !s.o.Cancel
	r, err := s.request(asking, first)
	switch {
	case err != nil:
		return err
	case s.o.Cancel:
		return done(s.cmd, r, "group %s runs on %s, and no switch is under way", r.Group, r.To)
	case r.Finished:
		return done(s.cmd, r, "group %s runs on %s already", r.Group, r.To)
	case len(r.Obstacles) > 0:
		return s.refuse(r)
	}
	if r.To.Durability == "memory" && r.From.Durability != "memory" {
		if status, err := s.group.Status(asking); err == nil {
			fmt.Fprintln(s.cmd.ErrOrStderr(), "warning: "+config.MemoryRisk(int(status.GetHealth().GetVoters())))
		}
	}
	if s.o.DryRun {
		return done(s.cmd, r, "group %s can switch from %s to %s; nothing was changed", r.Group, r.From, r.To)
	}
	if !s.o.Wait || s.t.given > 0 {
		ctx = asking
	}
	if r, err = s.carryOut(ctx); err != nil {
		return err
	}
	if r.Finished {
		return done(s.cmd, r, "group %s has switched from %s to %s", r.Group, r.From, r.To)
	}
	return done(s.cmd, r, "group %s is switching from %s to %s; 'diarchy group status %[1]s' shows how far it is", r.Group, r.From, r.To)
}

func (s *switching) request(ctx context.Context, o client.SwitchOptions) (switchRow, error) {
	m, err := s.group.SwitchEngine(ctx, o)
	return switchRow{s.group.Name(), service.SwitchReport{
		From: specpb.Settings(m.GetFrom()), To: specpb.Settings(m.GetTo()), Finished: m.GetFinished(), Obstacles: m.GetObstacles(),
	}}, err
}

// refuse lists the obstacles. They are the answer to a dry run, and otherwise an error.
func (s *switching) refuse(r switchRow) error {
	text := fmt.Sprintf("group %s cannot switch from %s to %s now, and nothing was changed:\n  - %s", r.Group, r.From, r.To, strings.Join(r.Obstacles, "\n  - "))
	refusal := &client.Error{Code: pb.CodeConflict, Message: text + "\n'diarchy group status " + r.Group + "' shows more"}
	if !s.o.DryRun {
		return refusal
	}
	if err := done(s.cmd, r, "%s", text); err != nil {
		return err
	}
	return &silent{refusal}
}

// carryOut asks for the switch, and shows its progress while it waits.
func (s *switching) carryOut(ctx context.Context) (r switchRow, err error) {
	w := wait{every: 20 * time.Millisecond, look: func(ctx context.Context) sight {
		status, _ := s.group.Status(ctx) // the request itself reports failures
		return sight{stage: status.GetSwitchProgress()}
	}}
	if s.o.Wait {
		w.out = stagesTo(s.cmd)
	}
	err = w.run(ctx, func(ctx context.Context) (err error) {
		r, err = s.request(ctx, s.o)
		return err
	})
	if err != nil && client.HappenedOf(err) == client.Maybe {
		const goesOn = "stopped waiting, and the switch may have happened or be under way: 'diarchy group status %s' shows it, and --cancel calls it off until it is decided"
		return r, &client.Error{Code: client.CodeOf(err), Happened: client.Maybe, Message: fmt.Sprintf(goesOn, r.Group)}
	}
	return r, err
}
