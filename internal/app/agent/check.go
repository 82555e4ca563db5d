package agent

import (
	"log/slog"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/app/backupjobs"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/port"
	"github.com/diarchy/diarchy/internal/app/tracing"
	"github.com/diarchy/diarchy/plugins"
)

// checks returns the checks of the parts that an agent has beyond those of every node.
func checks() []config.Check {
	return []config.Check{
		func(c *config.Config) (string, error) { return "data_dir", plugins.Check(pluginOptions(c, nil)) },
		func(*config.Config) (string, error) { return "traces", tracing.Check() },
		port.Check, backupjobs.Check, checkSigners, checkDeployedProcess, checkConfinement,
	}
}

func (p Program) checkGroup(c *config.Config, g config.Group) error {
	spec := groupSpecOf(g)
	if err := spec.Validate(); err != nil {
		return err
	}
	return spec.CheckEngine(p.Engines[g.Engine], c.Timing.Heartbeat, c.Timing.Election)
}

func pluginOptions(c *config.Config, log *slog.Logger) plugins.Options {
	return plugins.Options{RunDir: filepath.Join(c.DataDir, "run"), Specs: specsOf(c.Plugins), Logger: log}
}
