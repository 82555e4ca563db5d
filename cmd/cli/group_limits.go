package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

func groupLimitsCommand() *cobra.Command {
	var change service.Limits
	var retention time.Duration
	cmd := &cobra.Command{
		Use: "limits GROUP", Short: "Show or change the limits of a group's results, sessions, idempotency keys and backlog",
		Long: "Show a group's limits, or change them while it runs. The limits of results and sessions can only\n" +
			"be raised. A higher --result-bytes restarts the state machine, and commands wait meanwhile.\n" +
			"A shorter --key-retention also applies to the keys that the group holds.",
		Example: "  diarchy group limits orders\n  diarchy group limits orders --result-bytes 2MiB\n  diarchy group limits orders --keys 3000000 --key-retention 24h",
		Args:    between([]string{"GROUP"}, nil),
		RunE: func(cmd *cobra.Command, args []string) error {
			if retention%time.Second != 0 {
				return usagef("--key-retention %s: expected whole seconds", retention)
			}
			change.KeySeconds = int(retention / time.Second)
			for flag, value := range map[string]int{
				"result-bytes": change.ResultBytes, "sessions": change.Sessions, "session-result-bytes": change.SessionResultBytes,
				"keys": change.Keys, "key-retention": change.KeySeconds, "backlog-bytes": change.BacklogBytes,
			} {
				if cmd.Flags().Changed(flag) && value <= 0 {
					return usagef("--%s must be above 0", flag)
				}
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				if change != (service.Limits{}) {
					if err := t.Group(args[0]).SetLimits(ctx, specpb.LimitsMessage(change)); err != nil {
						return err
					}
				}
				return showLimits(ctx, cmd, t, args[0], change)
			})
		},
	}
	f := cmd.Flags()
	f.Var(bytesize.Flag[int]{To: &change.ResultBytes}, "result-bytes", "maximum size of a result, an event or a query's result")
	f.IntVar(&change.Sessions, "sessions", 0, "maximum number of sessions")
	f.Var(bytesize.Flag[int]{To: &change.SessionResultBytes}, "session-result-bytes", "size of the results that each session keeps for retries")
	f.IntVar(&change.Keys, "keys", 0, "maximum number of idempotency keys")
	f.DurationVar(&retention, "key-retention", 0, "how long an idempotency key is kept")
	f.Var(bytesize.Flag[int]{To: &change.BacklogBytes}, "backlog-bytes", "size of all consumers' backlogs at which commands are rejected")
	return cmd
}

// showLimits includes a change that was just made, because the node that answers may not have heard of it yet.
func showLimits(ctx context.Context, cmd *cobra.Command, t *target, group string, changed service.Limits) error {
	s, err := t.Group(group).Status(ctx)
	if err != nil && changed != (service.Limits{}) {
		return done(cmd, map[string]any{"group": group}, "group %s has the new limits", group)
	} else if err != nil {
		return err
	}
	l := specpb.Limits(s.GetInfo().GetSpec().GetLimits()).With(changed).WithAllDefaults()
	held := s.GetUsage().GetKeys()
	text := fmt.Sprintf("commands: %d bytes (fixed)\nresults: %d bytes\nsessions: %d, each with %d bytes of results\nidempotency keys: %d, each kept for %s; it holds %d",
		l.CommandBytes, l.ResultBytes, l.Sessions, l.SessionResultBytes, l.Keys, l.KeyRetention(), held)
	rate := float64(l.Keys) / l.KeyRetention().Seconds()
	text += fmt.Sprintf("\nnew keys a second that this sustains: %s (with access control, nine tenths of that for a single identity)", roundedDown(rate))
	text += fmt.Sprintf("\nbacklog of consumers: %d bytes", l.BacklogBytes)
	if !strings.HasPrefix(s.GetInfo().GetSpec().GetMachine(), "builtin:") && l.ResultBytes > fsmpb.ResultBytesMax {
		text += fmt.Sprintf("\nnote: its state machine is a plugin, whose results can have at most %d bytes", fsmpb.ResultBytesMax)
	}
	return done(cmd, map[string]any{"group": group, "limits": l, "keys": held, "keys_per_second": rate}, "group %s has these limits\n%s", group, text)
}

// roundedDown formats a positive rate as a whole number, or with two significant digits if it is below 10.
func roundedDown(rate float64) string {
	whole, fraction, _ := strings.Cut(strconv.FormatFloat(rate, 'f', -1, 64), ".")
	if len(whole) > 1 || fraction == "" {
		return whole
	}
	digits := 1
	if whole == "0" {
		digits = len(fraction) - len(strings.TrimLeft(fraction, "0")) + 2
	}
	return whole + "." + fraction[:min(digits, len(fraction))]
}
