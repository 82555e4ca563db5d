package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
)

func groupCreateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create GROUP", Short: "Create a group",
		Long: "Create a group. Every node that gets a replica must have the state machine. The cluster\n" +
			"chooses nodes whose binary has the engine, and the state machine if it is built in.\n" +
			"plugin:NAME needs a plugin block of that name in the node's configuration.\n\n" +
			"With --from, the new group is empty and runs the build that another group runs. That needs\n" +
			"the right to administer both, and no signing key. It also has that group's settings, except\n" +
			"its nodes and those that you give.",
		Example: "  diarchy group create cache --machine builtin:kv\n  diarchy group create shop-ann --from shop-template\n" +
			"  diarchy group create cache --engine vsr --durability memory\n  diarchy group create orders --machine plugin:orders --replicas 5 --option log_store=boltdb", Args: exactly("GROUP"),
	}
	specOf := groupSpecFlags(cmd)
	machine := cmd.Flags().String("machine", "builtin:kv", "the state machine: "+strings.Join(builtinNames(), ", ")+" or plugin:NAME")
	source := cmd.Flags().String("from", "", "the `GROUP` whose build and settings the new one gets")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		spec, err := specOf(args[0])
		if err != nil {
			return err
		}
		if !cmd.Flags().Changed("from") {
			spec.Machine = *machine
		} else if err := leaveToSource(cmd, spec, *source); err != nil {
			return err
		}
		return call(cmd, func(ctx context.Context, t *target) error {
			r, err := createGroup(ctx, cmd, t, spec, *source)
			if err != nil {
				return err
			}
			return done(cmd, r, "created group %s (%s on %s) with replicas on %v", r.Name, r.Machine, r.Engine, r.Nodes)
		})
	}
	return cmd
}

// leaveToSource takes the defaults of the flags out of the spec of a group that is created from another.
func leaveToSource(cmd *cobra.Command, spec *pb.GroupSpec, source string) error {
	given := cmd.Flags().Changed
	switch {
	case source == "":
		return usagef("--from needs the name of a group")
	case given("machine"):
		return usagef("--machine does not go with --from, which gives the machine")
	case given("quota") && spec.Quota == 0:
		return usagef("with --from, the group gets a quota if %s has one: 'diarchy group quota' removes it afterwards", source)
	}
	if !given("engine") {
		spec.Engine = ""
	}
	if !given("durability") {
		spec.Durability = ""
	}
	if !given("replicas") {
		spec.Replicas = 0
	}
	return nil
}

// createGroup creates a group from a source, unless that is "".
func createGroup(ctx context.Context, cmd *cobra.Command, t *target, spec *pb.GroupSpec, source string) (_ groupRow, err error) {
	var g *pb.GroupInfo
	if source == "" {
		g, err = t.CreateGroup(ctx, spec)
	} else {
		g, err = t.CreateGroupFrom(ctx, source, spec)
	}
	if err != nil {
		return groupRow{}, err
	}
	r := groupRowOf(g, t.nodeNames(ctx))
	if r.Durability == "memory" {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: "+config.MemoryRisk(int(r.Replicas)))
	}
	return r, nil
}

// groupSpecFlags adds the flags for a new group's settings, but for its machine. The returned function reads them.
func groupSpecFlags(cmd *cobra.Command) func(name string) (*pb.GroupSpec, error) {
	spec := &pb.GroupSpec{Limits: &pb.Limits{}}
	var quota string
	f := cmd.Flags()
	f.StringVar(&spec.Engine, "engine", "raft", "the consensus engine: "+strings.Join(engineNames(), ", "))
	f.Int64Var(&spec.Replicas, "replicas", 3, "number of replicas")
	f.StringSliceVar(&spec.Nodes, "node", nil, "put a replica on this node; may be repeated (default: the cluster chooses)")
	f.StringVar(&spec.Durability, "durability", "disk", "disk, or memory if the engine supports it: then data is lost when a majority of the replicas stop at once")
	f.StringToStringVar(&spec.Options, "option", nil, "a setting of the engine, KEY=VALUE; may be repeated")
	f.Var(bytesize.Flag[int64]{To: &spec.Limits.CommandBytes}, "command-bytes", "maximum size of a command (default 1 MiB, at most 32 MiB)")
	f.Var(bytesize.Flag[int64]{To: &spec.Limits.ResultBytes}, "result-bytes", "maximum size of a result (default: same as for commands, at least 1 MiB)")
	f.StringVar(&quota, "quota", "none", "maximum size of the group's state, such as 2GiB; 'diarchy group quota' changes it")
	f.StringVar(&spec.OnCrash, "on-crash", "", "what to do with a command that crashes the state machine: halt (default) or skip; see 'diarchy group on-crash'")
	f.BoolVar(&spec.ForRestore, "for-restore", false, "the new group refuses commands and reads until a backup is restored into it")
	inheritAccessFlag(cmd, &spec.InheritAccess)
	complete(cmd, "on-crash", "halt", "skip")
	complete(cmd, "engine", engineNames()...)
	complete(cmd, "durability", "disk", "memory")
	return func(name string) (_ *pb.GroupSpec, err error) {
		spec.Name = name
		spec.Quota, err = parseQuota(quota)
		return spec, err
	}
}

func inheritAccessFlag(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVar(to, "inherit-access", false, "create a group although the access rules of a destroyed one with that name will apply to it")
}

func groupDestroyCommand() *cobra.Command {
	var confirm string
	cmd := &cobra.Command{
		Use: "destroy GROUP --confirm GROUP", Short: "Delete a group and its data on every node",
		Long:    "Delete a group and its data on every node. Only a backup can bring it back\n('diarchy group snapshot save'). Repeat the group's name to confirm.",
		Example: "  diarchy group destroy cache --confirm cache", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if confirm != args[0] {
				return usagef("to remove group %s and all its data, repeat its name: --confirm %s", args[0], args[0])
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				if err := t.DestroyGroup(ctx, args[0], confirm); err != nil {
					return err
				}
				return done(cmd, map[string]string{"destroyed": args[0]}, "group %s is destroyed", args[0])
			})
		},
	}
	cmd.Flags().StringVar(&confirm, "confirm", "", "the group's name, to confirm")
	return cmd
}

func changeCommand(verb string, op pb.ChangeOp, short string) *cobra.Command {
	var force bool
	var basedOn uint64
	cmd := &cobra.Command{
		Use: verb + " GROUP NODE", Short: short,
		Example: "  diarchy group " + verb + " orders n4", Args: exactly("GROUP", "NODE"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			if err := t.Group(args[0]).ChangeMembership(ctx, op, args[1], basedOn, force); err != nil {
				return err
			}
			return done(cmd, map[string]string{"group": args[0], "node": args[1], "done": verb}, "%s %s in group %s: done", verb, args[1], args[0])
		}),
	}
	cmd.Flags().BoolVar(&force, "force", false, "proceed even if the group may lose its quorum and stop serving")
	cmd.Flags().Uint64Var(&basedOn, "based-on", 0, "proceed only if the membership's number is still this one ('group peers -o json' shows it)")
	return cmd
}

func groupReplaceCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use: "replace GROUP OLD NEW", Short: "Move a replica from node OLD to node NEW",
		Long: "Add a learner on NEW, promote it when it has caught up, then remove OLD. Use it for a\n" +
			"node that is permanently gone, or one whose disk was wiped and which has rejoined as a\n" +
			"new node. If OLD and NEW are the same node, its stopped replica is removed, the\n" +
			"replica's data is set aside, and an empty replica is added in its place.\n" +
			"A voter that runs keeps its data, and the command fails.",
		Example: "  diarchy group replace orders n3 n4\n  diarchy group replace orders n3 n3\n  diarchy group replace orders 3f0c2a9e-1b7d-4a53-8d0e-5f6a7b8c9d0e n3", Args: exactly("GROUP", "OLD", "NEW"),
		RunE: func(cmd *cobra.Command, args []string) error {
			run := follow
			if cmd.Flags().Changed("timeout") { // then it covers connecting too
				run = call
			}
			return run(cmd, func(ctx context.Context, t *target) error {
				replace := func(ctx context.Context) error { return t.Group(args[0]).Replace(ctx, args[1], args[2], force) }
				if err := t.whileMoving(ctx, cmd, args[0], replace); err != nil {
					return err
				}
				return done(cmd, map[string]string{"group": args[0], "old": args[1], "new": args[2]}, "group %s: replaced %s by %s", args[0], args[1], args[2])
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "proceed even if the group may lose its quorum meanwhile")
	return cmd
}

func groupTransferCommand() *cobra.Command {
	return &cobra.Command{
		Use: "transfer GROUP [NODE]", Short: "Transfer a group's leadership to another node",
		Example: "  diarchy group transfer orders n2", Args: between([]string{"GROUP"}, []string{"NODE"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			to := ""
			if len(args) > 1 {
				to = args[1]
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				if err := t.Group(args[0]).Transfer(ctx, to); err != nil {
					return err
				}
				return done(cmd, map[string]string{"group": args[0], "to": to}, "group %s: leadership transferred", args[0])
			})
		},
	}
}

func groupPlaceLeaderCommand() *cobra.Command {
	var node, zone string
	var anywhere, byDefault bool
	cmd := &cobra.Command{
		Use: "place-leader GROUP", Short: "Set the preferred node or zone of a group's leader",
		Long: "Say on which node or in which zone a group's leader should be. Leadership moves there\n" +
			"whenever a member there is ready, and elsewhere while none is. Several zones are an order,\n" +
			"the best first. With --default in place of GROUP, the zones count for all groups without a\n" +
			"place of their own.",
		Example: "  diarchy group place-leader orders --node n2\n  diarchy group place-leader orders --zone east\n" +
			"  diarchy group place-leader orders --anywhere\n  diarchy group place-leader --default --zone east,west",
		Args: func(cmd *cobra.Command, args []string) error {
			if byDefault {
				return exactly()(cmd, args)
			}
			return exactly("GROUP")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var where []string
			if node != "" {
				where = append(where, "should be on "+node)
			}
			if zone != "" {
				where = append(where, "should be in zone "+zone)
			}
			if anywhere {
				where = append(where, "may be anywhere")
			}
			if len(where) != 1 {
				return usagef("'diarchy group place-leader' needs one of --node, --zone and --anywhere")
			}
			if byDefault {
				return placeLeadersByDefault(cmd, node, zone, where[0])
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				if err := t.Group(args[0]).PlaceLeader(ctx, node, zone); err != nil {
					return err
				}
				return done(cmd, map[string]string{"group": args[0], "node": node, "zone": zone}, "group %s: its leader %s", args[0], where[0])
			})
		},
	}
	cmd.Flags().StringVar(&node, "node", "", "the leader should be on this node")
	cmd.Flags().StringVar(&zone, "zone", "", "the leader should be on a node of this zone, or of these in their order")
	cmd.Flags().BoolVar(&anywhere, "anywhere", false, "the leader may be anywhere, unless the cluster has a default")
	cmd.Flags().BoolVar(&byDefault, "default", false, "set the default for all groups")
	return cmd
}

func groupRebuildCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rebuild GROUP NODE", Short: "Rebuild a quarantined replica from the leader's state",
		Long: "Replace the state of NODE's replica by the leader's state, then continue from there.\n" +
			"Use it for a replica that was quarantined, or whose state differs from the others'.\n" +
			"The group keeps serving. If the command is interrupted, run it again.\n\n" +
			"If the voters differ without a majority, the group has stopped. Make the one that you trust\n" +
			"the leader with 'diarchy group transfer', and rebuild the others.\n\n" +
			"A group's only replica, or a leader whose file is corrupt, builds its state machine's file\n" +
			"again from its own snapshot and log. It keeps the old file if both fit on the disk,\n" +
			"and does not serve meanwhile.",
		Example: "  diarchy group rebuild orders n3", Args: exactly("GROUP", "NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return follow(cmd, func(ctx context.Context, t *target) error {
				rebuild := func(ctx context.Context) error { return t.Group(args[0]).Rebuild(ctx, args[1]) }
				if err := t.whileAnswering(ctx, args[0], args[1], rebuild); err != nil {
					return err
				}
				return done(cmd, map[string]string{"group": args[0], "rebuilt": args[1]}, "group %s: rebuilt the replica on %s", args[0], args[1])
			})
		},
	}
}

func groupResolveCommand() *cobra.Command {
	var at uint64
	var skip, acceptLoss bool
	var o client.UpgradeOptions
	var plugin string
	cmd := &cobra.Command{
		Use: "resolve GROUP --at N {--skip | --upgrade NAME@VERSION}", Short: "Unblock a group halted by a command that crashes its state machine",
		Long: "Unblock a group that is halted because a command crashes its state machine on every\n" +
			"replica. 'diarchy group status' shows the command's number, its size and the file in\n" +
			"which each node saved it.\n\n" +
			"With --skip no replica executes the command: its sender gets an error, and the group\n" +
			"continues with the next one. With --upgrade the group switches to another version of\n" +
			"the state machine, which then executes the command. Every replica tests that first;\n" +
			"if a test fails, nothing changes.\n\n" +
			"A skip needs proof that no client has been told of the command, for which every member\n" +
			"must answer. Without it, the skip is refused unless you add --i-accept-loss.",
		Example: "  diarchy group status orders\n  diarchy group resolve orders --at 1042 --skip\n" +
			"  diarchy group resolve orders --at 1042 --upgrade orders@1.3.1", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if at == 0 || skip == (plugin != "") {
				return usagef("expected --at N and either --skip or --upgrade NAME@VERSION ('diarchy group status %s' shows N)", args[0])
			}
			if acceptLoss && !skip {
				return usagef("--i-accept-loss goes only with --skip")
			}
			if plugin != "" {
				return upgrading(cmd, args[0], func(ctx context.Context, t *target) error {
					return resolveByUpgrade(ctx, cmd, t, args[0], at, plugin, o)
				})
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				before, _ := t.Group(args[0]).Status(ctx) // only for the wording
				decide := t.Group(args[0]).Skip
				if acceptLoss {
					decide = t.Group(args[0]).SkipAcceptingLoss
				}
				if err := decide(ctx, at); err != nil {
					return err
				}
				return done(cmd, map[string]any{"group": args[0], "skipped": at}, "group %s skipped %s", args[0], culpritText(before, at))
			})
		},
	}
	cmd.Flags().Uint64Var(&at, "at", 0, "number of the command ('group status' shows it)")
	trialFlags(cmd, &o)
	cmd.Flags().BoolVar(&skip, "skip", false, "continue without the command")
	cmd.Flags().BoolVar(&acceptLoss, "i-accept-loss", false, "skip although the command may have been acknowledged")
	cmd.Flags().StringVar(&plugin, "upgrade", "", "execute the command with this version of the state machine: NAME@VERSION of a plugin block")
	return cmd
}
