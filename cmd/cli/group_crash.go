package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func groupOnCrashCommand() *cobra.Command {
	return &cobra.Command{
		Use: "on-crash GROUP [halt|skip]", Short: "Show or set what a group does when a command crashes its state machine",
		Long: "With halt, the group stops before such a command until 'diarchy group resolve' decides.\n" +
			"With skip, it goes on without a command that throws an ordinary exception, and tells the\n" +
			"sender. Other commands wait while the state machine starts again. Any other crash still\n" +
			"halts the group, and a group that is halted stays so. Without a value, show the setting.",
		Example: "  diarchy group on-crash orders\n  diarchy group on-crash orders skip", Args: between([]string{"GROUP"}, []string{"halt|skip"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 && service.OnCrash(args[1]).Validate() != nil {
				return usagef("%q is neither halt nor skip", args[1])
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				do, err := settleOnCrash(ctx, t, args)
				if err != nil {
					return err
				}
				return done(cmd, map[string]any{"group": args[0], "on_crash": do}, "group %s %s", args[0], onCrashText(do))
			})
		},
	}
}

// settleOnCrash sets the value if the arguments have one. It returns the group's value.
func settleOnCrash(ctx context.Context, t *target, args []string) (string, error) {
	g := t.Group(args[0])
	if len(args) > 1 {
		return args[1], g.SetOnCrash(ctx, args[1])
	}
	s, err := g.Status(ctx)
	return cmp.Or(s.GetInfo().GetSpec().GetOnCrash(), string(service.Halt)), err
}

// onCrashText continues a sentence about a group.
func onCrashText(do string) string {
	if service.OnCrash(do) == service.Skip {
		return "skips a command that throws"
	}
	return "halts at a command that crashes its state machine"
}

// skippedText names the commands with the given numbers.
func skippedText(numbers []uint64) string {
	if len(numbers) == 1 {
		return fmt.Sprintf("the group skipped command %d, which crashed its state machine", numbers[0])
	}
	return "the group skipped these commands, which crashed its state machine: " + strings.Trim(fmt.Sprint(numbers), "[]")
}

// culpritText names what a group is halted at: the command with the number, or the tick or restore before it.
func culpritText(s *pb.GroupStatusResponse, number uint64) string {
	for _, r := range s.GetReplicas() {
		if h := r.GetMachine().GetHalted(); h.GetRestore() && h.GetNumber() == number {
			return fmt.Sprintf("the restore before command %d, whose backup its state machine could not load", number)
		} else if h.GetTick() && h.GetNumber() == number {
			return fmt.Sprintf("the tick before command %d; if a timer has crashed its state machine, it halts again at the next tick", number)
		}
	}
	return fmt.Sprintf("command %d, which crashed its state machine", number)
}
