package cli

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// Every released command must still exist, with its flags and the same number of
// arguments.
func TestReleasedCommands(t *testing.T) {
	var lines []string
	var visit func(*cobra.Command)
	visit = func(c *cobra.Command) {
		if c.Hidden {
			return
		}
		lines = append(lines, c.CommandPath())
		for n := range 4 {
			if !c.HasSubCommands() && c.ValidateArgs(slices.Repeat([]string{"x"}, n)) == nil {
				lines = append(lines, fmt.Sprintf("%s, arguments: %d", c.CommandPath(), n))
			}
		}
		flag := func(f *pflag.Flag) { lines = append(lines, flagLines(c.CommandPath(), f)...) }
		c.LocalFlags().VisitAll(flag)
		c.InheritedFlags().VisitAll(flag)
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	root := newRoot(stdio{in: strings.NewReader(""), out: &bytes.Buffer{}, err: &bytes.Buffer{}})
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	visit(root)
	promises.Keep(t, "commands", append(lines, clientVariables...))
}

// Each engine must accept the options that docs/reference/configuration.md had in a release. At
// each release, add the new options here.
func TestReleasedEngineOptions(t *testing.T) {
	for engine, options := range map[string]string{
		"raft": "log_store=wal log_store=boltdb heartbeat=1s election=1s packed=false packed=true trailing_logs=10240",
		"vsr":  "heartbeat=20ms suspect_after=100ms pipeline=4 batch_bytes=2097152 snapshot_rate=67108864 segment_bytes=67108864",
	} {
		for _, option := range strings.Fields(options) {
			key, value, _ := strings.Cut(option, "=")
			if err := engines[engine].Check("disk", map[string]string{key: value}); err != nil {
				t.Errorf("engine %s: %v", engine, err)
			}
		}
	}
	if err := engines["vsr"].Check("memory", nil); err != nil {
		t.Error(err)
	}
}

func flagLines(command string, f *pflag.Flag) []string {
	if f.Hidden {
		return nil
	}
	value := " VALUE"
	if f.NoOptDefVal != "" {
		value = ""
	}
	lines := []string{command + " --" + f.Name + value}
	if f.Shorthand != "" {
		lines = append(lines, command+" -"+f.Shorthand+value)
	}
	return lines
}
