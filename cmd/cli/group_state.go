package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

const groupStateLong = `Print a group's state as JSON, or the part at PATH, such as items/apples. In a
key, write ~1 for a slash and ~0 for a tilde. The state machine's snapshots must be JSON.
A state machine on SQLite shows its tables, as arrays of rows; see also 'diarchy group select'.

Long collections and texts are cut. Standard error says where, how old the state is, and which
calls wait. Timers have dates in place of nanoseconds.

All who look share one capture of the state. The longer that takes, the more seldom it is
renewed. This needs read access to the whole group.`

func groupStateCommand() *cobra.Command {
	var from int64
	var limit int32
	cmd := &cobra.Command{
		Use: "state GROUP [PATH]", Short: "Print a part of a group's state", Long: groupStateLong,
		Example: "  diarchy group state orders\n  diarchy group state orders items --from 100", Args: between([]string{"GROUP"}, []string{"PATH"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			if from < 0 || limit < 1 || limit > service.StateLimitMax {
				return usagef("expected --from 0 or more, and --limit from 1 to %d", service.StateLimitMax)
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				s, err := t.Group(args[0]).State(ctx, strings.Join(args[1:], ""), from, limit)
				if err != nil {
					return err
				}
				value := json.RawMessage(plainJSON.Replace(s.GetJson()))
				if jsonOutput(cmd) {
					printJSON(cmd.OutOrStdout(), map[string]any{
						"number": s.GetNumber(), "age": s.GetAge(), "current": s.GetCurrent(), "value": value,
						"cuts": notNil(s.GetCuts()), "waiting_count": s.GetWaitingCount(), "waiting": notNil(s.GetWaiting()),
					})
					return nil
				}
				printJSON(cmd.OutOrStdout(), value)
				explainState(cmd.ErrOrStderr(), args[0], s)
				return nil
			})
		},
	}
	cmd.Flags().Int64Var(&from, "from", 0, "leave out so many members of the value, or characters of a text")
	cmd.Flags().Int32Var(&limit, "limit", service.StateLimit, "print at most so many members of the value")
	return cmd
}

// plainJSON takes back the escapes that Go's encoder adds for HTML.
var plainJSON = strings.NewReplacer(`\\`, `\\`, `\u003c`, "<", `\u003e`, ">", `\u0026`, "&")

func explainState(w io.Writer, group string, s *pb.ReadStateResponse) {
	const linesMax = 10
	since := "the group has gone on since"
	if s.GetCurrent() {
		since = "unchanged since"
	}
	fmt.Fprintf(w, "# after command %d, captured %s ago; %s\n", s.GetNumber(), age(time.Duration(s.GetAge())), since)
	cuts := s.GetCuts()
	if more := len(cuts) - linesMax; more > 0 { // the last is the outermost
		fmt.Fprintf(w, "# %d more values are cut: -o json lists them\n", more)
		cuts = cuts[more:]
	}
	for _, c := range cuts {
		size := fmt.Sprint(c.GetSize())
		if c.GetAtLeast() {
			size += " or more"
		}
		fmt.Fprintf(w, "# cut: %d of %s at %s", c.GetShown(), size, display.Cell(cmp.Or(c.GetPath(), "the top")))
		if c.GetFrom() > 0 {
			fmt.Fprintf(w, ", after the first %d", min(c.GetFrom(), c.GetSize()))
		}
		if next := c.GetFrom() + c.GetShown(); next < c.GetSize() {
			fmt.Fprintf(w, "; more: diarchy group state %s --from %d", strings.TrimSuffix(group+" "+shellQuoted(c.GetPath()), " "), next)
		}
		fmt.Fprintln(w)
	}
	if s.GetWaitingCount() > 0 {
		fmt.Fprintf(w, "# calls that wait: %d; the oldest:\n", s.GetWaitingCount())
	}
	for _, c := range s.GetWaiting()[:min(len(s.GetWaiting()), linesMax)] {
		when := "before the last snapshot"
		if t := time.Unix(0, c.GetTime()); c.GetTime() != 0 {
			when = fmt.Sprintf("%s (%s)", t.UTC().Format(time.RFC3339), age(time.Since(t)))
		}
		caller := strings.TrimSpace(fmt.Sprint(c.GetCaller(), " ", c.GetCallerName()))
		fmt.Fprintf(w, "#   command %d of caller %s, since %s: %.100s\n", c.GetNumber(), display.Cell(caller), when, display.Cell(string(c.GetCommand())))
	}
}
