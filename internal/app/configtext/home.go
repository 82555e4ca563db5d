package configtext

import (
	"strings"

	"github.com/diarchy/diarchy/internal/app/config"
)

// expandHomes expands the settings that are paths.
func expandHomes(c *config.Config, ps *config.Problems) {
	for _, s := range nodeSettings {
		var err error
		switch path, _ := s.into(c).(*string); {
		case s.path == "data_dir":
			*path, err = config.ExpandDataDir(*path)
		case s.path == "backup.to", strings.HasSuffix(s.path, "_file"):
			*path, err = config.ExpandHome(*path)
		}
		if err != nil {
			ps.Warn(c.Where[s.path], "%s %s", s.path, err) // no error, because the path works as it is written
		}
	}
	for i := range c.Plugins {
		c.Plugins[i].Path, _ = config.ExpandHome(c.Plugins[i].Path) // after an error, Check finds that there is no such file
	}
}
