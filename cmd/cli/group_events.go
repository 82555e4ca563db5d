package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/spf13/cobra"
)

func groupEventsCommand() *cobra.Command {
	var o client.EventOptions
	cmd := &cobra.Command{
		Use: "events GROUP TOPIC", Short: "Print a state machine's events as they happen",
		Long: "Print the events of a topic in order: position, time, topic and data. Without --after it starts\n" +
			"with the next event. If a node fails, it continues on another one, and neither misses nor repeats\n" +
			"an event. To continue later, give the last position as --after.",
		Example: "  diarchy group events orders paid\n  diarchy group events orders '' --prefix -o json", Args: exactly("GROUP", "TOPIC"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return follow(cmd, func(ctx context.Context, t *target) error {
				for e, err := range t.Group(args[0]).Events(ctx, args[1], o) {
					if err != nil {
						return unlessInterrupted(ctx, err)
					}
					printTopicEvent(cmd, e)
				}
				return nil
			})
		},
	}
	cmd.Flags().BoolVar(&o.Prefix, "prefix", false, "follow all topics that begin with TOPIC")
	cmd.Flags().StringVar(&o.After, "after", "", "begin after this `POSITION`, or after the command with this number")
	allowEmpty(cmd, "after")
	return cmd
}

func printTopicEvent(cmd *cobra.Command, e client.TopicEvent) {
	if !jsonOutput(cmd) {
		data := fmt.Sprintf("%q", e.Data)
		if bytes.HasPrefix(e.Data, []byte("{")) && json.Valid(e.Data) { // quoted, it would be mostly backslashes
			data = display.Cell(string(e.Data))
		}
		if e.Err != "" {
			data = fmt.Sprintf("no data: %q", e.Err)
		}
		fmt.Fprintf(cmd.OutOrStdout(), "%s\t%s\t%q\t%s\n", e.Position, e.Time.Format(time.RFC3339Nano), e.Topic, data)
		return
	}
	fields := map[string]any{"position": e.Position, "time": e.Time, "data": e.Data}
	if utf8.ValidString(e.Topic) {
		fields["topic"] = e.Topic
	} else {
		fields["topic_base64"] = []byte(e.Topic)
	}
	if utf8.Valid(e.Data) && json.Valid(e.Data) {
		fields["json"] = json.RawMessage(e.Data)
	}
	if e.Err != "" {
		fields["missing"] = e.Err
	}
	printJSON(cmd.OutOrStdout(), fields)
}
