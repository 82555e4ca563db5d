package cli

import (
	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/plugins/sdk"
)

// servable are the state machines that this program can serve as a plugin.
var servable = map[string]func() fsm.Machine{
	"kv": func() fsm.Machine { return kv.New() },
	// For one node of 'diarchy dev --check --break corrupt-state'.
	"kv-corrupt": func() fsm.Machine { return dev.Corrupt(kv.New()) },
	// For tests of answers that are too large.
	"kv-loud": func() fsm.Machine { return dev.Loud(kv.New()) },
}

// pluginServeCommand runs this program as a plugin. 'dev' uses it for the bundled state
// machine.
func pluginServeCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "plugin-serve MACHINE", Short: "Serve a bundled machine as a plugin", Hidden: true,
		Args: exactly("MACHINE"),
		RunE: func(_ *cobra.Command, args []string) error {
			make, ok := servable[args[0]]
			if !ok {
				return usagef("there is no bundled machine %q", args[0])
			}
			sdk.Serve(make())
			return nil
		},
	}
}
