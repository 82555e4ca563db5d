package cli

import (
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/app/sink"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

const consumerRunLong = `Deliver a consumer's events, in order and at least once, until interrupted. If several processes
run one consumer, one is active, and another takes over when it stops.

Without --webhook, it prints each event as a line of JSON, and ACKNOWLEDGES it once it is written.
A pipe needs --i-accept-loss, because lines that its reader does not process are lost. To only look,
use 'diarchy group events'.

With --webhook, it posts each event, signed as the Standard Webhooks specification says. A 2xx
status acknowledges the event, and 410 ends the command. Anything else is retried with exponential
backoff, until it succeeds or 'diarchy consumer skip' drops the event.`

func consumerRunCommand() *cobra.Command {
	var address, secretFile string
	var acceptLoss bool
	cmd := &cobra.Command{
		Use: "run GROUP NAME", Short: "Deliver a consumer's events to a webhook or standard output", Long: consumerRunLong,
		Example: "  diarchy consumer run orders reporting\n" +
			"  diarchy consumer run orders mail --webhook https://mail.example.com/events --secret-file webhook.key",
		Args: exactly("GROUP", "NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var o client.ConsumeOptions
			deliver := func(b *client.Batch) error { return sink.WriteLines(valueOutput(cmd), b) }
			if cmd.Flags().Changed("webhook") || cmd.Flags().Changed("secret-file") { // an unset variable must not drain the backlog into a log
				webhook, err := openWebhook(cmd, address, secretFile)
				if err != nil {
					return err
				}
				deliver, o.MaxEvents = webhook.Deliver, sink.WebhookBatch
			} else if writesToPipe(cmd) && !acceptLoss {
				return usagef("standard output is a pipe, so events would be lost if its reader fails or stops early: " +
					"append to a file, use --webhook, or add --i-accept-loss. To only look, use 'diarchy group events'")
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				for batch, err := range t.Group(args[0]).Consume(ctx, args[1], o) {
					if err == nil {
						err = deliver(batch)
					}
					if err != nil {
						return unlessInterrupted(ctx, err)
					}
				}
				return nil
			})
		},
	}
	cmd.Flags().StringVar(&address, "webhook", "", "post each event to this `URL`")
	cmd.Flags().StringVar(&secretFile, "secret-file", "", "`FILE` with the webhook's secret; with several lines, each signs")
	cmd.Flags().BoolVar(&acceptLoss, "i-accept-loss", false, "write to a pipe, although its reader may lose acknowledged events")
	return cmd
}

// writesToPipe counts a socket too, which some shells and runtimes use for a pipe.
func writesToPipe(cmd *cobra.Command) bool {
	f, ok := rawOutput(cmd).(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0
}

func openWebhook(cmd *cobra.Command, address, secretFile string) (*sink.Webhook, error) {
	if address == "" || secretFile == "" {
		return nil, usagef("a webhook needs both --webhook URL and --secret-file FILE; 'diarchy keygen' creates a secret")
	}
	secrets, err := textfile.ReadSecrets(secretFile)
	if err != nil {
		return nil, fmt.Errorf("--secret-file: %w", err)
	}
	webhook, err := sink.NewWebhook(address, secrets, cmd.ErrOrStderr())
	if err != nil {
		return nil, usagef("%s", err)
	}
	return webhook, nil
}
