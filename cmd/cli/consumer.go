package cli

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

func consumerCommand() *cobra.Command {
	return targetFlags(parent(&cobra.Command{
		Use: "consumer", Short: "Deliver every event of a group to another system",
		Long: "A durable consumer gets every matching event from its creation on, in order and at least once.\n" +
			"The group keeps the events in a backlog until a process acknowledges them.",
		Example: "  diarchy consumer create orders reporting --topic paid/ --prefix\n  diarchy consumer run orders reporting",
	}, consumerCreateCommand(), consumerListCommand(), consumerRunCommand(), consumerSkipCommand(), consumerResumeCommand(), consumerDeleteCommand()))
}

func consumerCreateCommand() *cobra.Command {
	var spec client.ConsumerSpec
	cmd := &cobra.Command{
		Use: "create GROUP NAME", Short: "Create a consumer",
		Long: "Create a consumer. From now on, the group keeps its events until they are acknowledged. When the\n" +
			"backlog is full, the group REJECTS COMMANDS, so run the consumer or delete it. Repeating this\n" +
			"command changes nothing.",
		Example: "  diarchy consumer create orders reporting --topic paid/ --prefix", Args: exactly("GROUP", "NAME"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			g := t.Group(args[0])
			s, err := g.Status(ctx)
			if err != nil {
				return err
			}
			spec.Name = args[1]
			if err := g.CreateConsumer(ctx, spec); err != nil {
				return err
			}
			limit := specpb.Limits(s.GetInfo().GetSpec().GetLimits()).BacklogMax()
			return done(cmd, map[string]any{"group": g.Name(), "consumer": spec.Name, "backlog_bytes": limit},
				"group %s keeps the events of consumer %s until they are acknowledged\n"+
					"it rejects commands while its consumers' backlogs total %s or more; 'diarchy group limits %[1]s --backlog-bytes SIZE' changes that",
				g.Name(), spec.Name, bytesText(int64(limit)))
		}),
	}
	cmd.Flags().StringVar(&spec.Topic, "topic", "", "select only the events of this `TOPIC`; default: all events")
	cmd.Flags().BoolVar(&spec.Prefix, "prefix", false, "select all topics that begin with --topic")
	return cmd
}

func consumerListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list GROUP", Short: "List a group's consumers and their backlogs", Example: "  diarchy consumer list orders", Args: exactly("GROUP"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			list, err := t.Group(args[0]).Consumers(ctx)
			if err != nil {
				return err
			}
			if jsonOutput(cmd) {
				printJSON(cmd.OutOrStdout(), consumerRows(list))
				return nil
			}
			err = writeConsumers(cmd.OutOrStdout(), consumerRows(list))
			writeRewound(cmd.OutOrStdout(), args[0], list)
			return err
		}),
	}
}

type consumerRow struct {
	Name         string        `json:"name"`
	Topic        string        `json:"topic"`
	Prefix       bool          `json:"prefix"`
	Events       int64         `json:"events"`
	Bytes        int64         `json:"bytes"`
	Age          time.Duration `json:"age"`
	Position     string        `json:"position"`
	Oldest       string        `json:"oldest,omitempty"`
	Newest       string        `json:"newest"`
	Process      string        `json:"process,omitempty"`
	Rewound      bool          `json:"rewound"`
	Survived     string        `json:"survived,omitempty"`
	NeedsRebuild bool          `json:"needs_rebuild,omitempty"`
}

func consumerRows(list []*pb.Consumer) []consumerRow {
	rows := make([]consumerRow, len(list))
	for i, c := range list {
		rows[i] = consumerRow{
			Name: c.Name, Topic: c.Topic, Prefix: c.Prefix, Events: c.Events, Bytes: c.Bytes, Age: time.Duration(c.Age),
			Position: c.Position, Oldest: c.Oldest, Newest: c.Newest, Process: c.Process,
			Rewound: c.Rewound, Survived: c.Survived, NeedsRebuild: c.NeedsRebuild,
		}
	}
	return rows
}

func writeConsumers(w io.Writer, list []consumerRow) error {
	var rows [][]string
	for _, c := range list {
		topic, waited, process := c.Topic, "-", orDash(c.Process)
		if c.Prefix {
			topic += "*"
		}
		if c.Events > 0 {
			waited = age(c.Age)
		}
		if c.Rewound {
			process = "(rewound)"
		}
		rows = append(rows, []string{c.Name, topic, strconv.FormatInt(c.Events, 10), bytesText(c.Bytes), waited, process, orDash(c.Oldest)})
	}
	return writeTable(w, []string{"CONSUMER", "TOPIC", "EVENTS", "SIZE", "AGE", "PROCESS", "OLDEST"}, rows)
}

func findConsumer(ctx context.Context, g *client.Group, name string) (*pb.Consumer, error) {
	list, err := g.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range list {
		if c.Name == name {
			return c, nil
		}
	}
	return nil, &client.Error{Code: pb.CodeNoSuchConsumer, Message: fmt.Sprintf("the group has no consumer %q: see 'diarchy consumer list %s'", name, g.Name())}
}

func consumerSkipCommand() *cobra.Command {
	var through string
	var all bool
	cmd := &cobra.Command{
		Use: "skip GROUP NAME", Short: "Drop a consumer's events without delivering them",
		Long: "Drop a consumer's events, for example one that its process cannot handle. That cannot be undone.\n" +
			"A process that has already fetched them may still deliver them.\n\n" +
			"--through also drops ALL EARLIER events. To drop only one, pass the id that 'diarchy consumer list'\n" +
			"shows as OLDEST. A batch that keeps failing is halved until its failing event is the oldest.",
		Example: "  diarchy consumer skip orders reporting --through ID\n  diarchy consumer skip orders reporting --all", Args: exactly("GROUP", "NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if all == (through != "") {
				return usagef("'%s' needs either --through ID or --all", cmd.CommandPath())
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				g := t.Group(args[0])
				if all {
					c, err := findConsumer(ctx, g, args[1])
					if err != nil {
						return err
					}
					through = c.Newest
				}
				dropped, err := g.SkipAndCountEvents(ctx, args[1], through)
				if err != nil {
					return err
				}
				value := map[string]any{"group": args[0], "consumer": args[1], "through": through, "dropped": dropped}
				return done(cmd, value, "dropped %s: consumer %s no longer has the events through %s", countOf(dropped, "event"), args[1], through)
			})
		},
	}
	cmd.Flags().StringVar(&through, "through", "", "drop the event with this `ID`, and all before it")
	cmd.Flags().BoolVar(&all, "all", false, "drop the whole backlog")
	return cmd
}

func consumerResumeCommand() *cobra.Command {
	var lastEvent string
	cmd := &cobra.Command{
		Use: "resume GROUP NAME", Short: "Let a consumer continue after a restore, revert or recovery",
		Long: "A restore, revert or recovery stops all consumers of the group, because they may have delivered\n" +
			"events that the group has lost. 'diarchy consumer list' shows the last event that has survived.\n" +
			"Undo the effects of later ones, resume the consumer, and start its process again.",
		Example: "  diarchy consumer resume orders reporting", Args: exactly("GROUP", "NAME"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			if err := t.Group(args[0]).ResumeConsumer(ctx, args[1], lastEvent); err != nil {
				return err
			}
			return done(cmd, map[string]string{"group": args[0], "consumer": args[1]}, "consumer %s can continue", args[1])
		}),
	}
	cmd.Flags().StringVar(&lastEvent, "last-event", "", "only if this `ID` is still the last event that has survived")
	return cmd
}

func consumerDeleteCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use: "delete GROUP NAME", Short: "Delete a consumer and its backlog",
		Example: "  diarchy consumer delete orders reporting", Args: exactly("GROUP", "NAME"),
		RunE: calling(func(ctx context.Context, cmd *cobra.Command, t *target, args []string) error {
			g := t.Group(args[0])
			if !force {
				c, err := findConsumer(ctx, g, args[1])
				if err != nil {
					return err
				}
				if c.Events > 0 {
					return fmt.Errorf("consumer %s has not acknowledged %s: run it first, or drop its backlog with --force; nothing was changed", c.Name, countOf(int(c.Events), "event"))
				}
			}
			if err := g.DeleteConsumer(ctx, args[1]); err != nil {
				return err
			}
			return done(cmd, map[string]string{"group": args[0], "consumer": args[1]}, "consumer %s is deleted", args[1])
		}),
	}
	cmd.Flags().BoolVar(&force, "force", false, "delete it even if it has a backlog")
	return cmd
}
