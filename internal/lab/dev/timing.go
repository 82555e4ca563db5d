package dev

import (
	"os"
	"path/filepath"
	"strings"
)

const (
	// oldTiming has the options with which earlier releases created the group on vsr. A node does not start
	// if a group's block differs from the group, so a directory of theirs keeps them.
	oldTiming = "  options  = { heartbeat = \"20ms\", suspect_after = \"100ms\" }\n"
	// sameTiming is in the configurations of every other directory.
	sameTiming = "\n# The timing block applies to all engines.\n"
)

func hasOldTiming(dir string) bool {
	config, err := os.ReadFile(filepath.Join(dir, "n1", "node.hcl"))
	return err == nil && !strings.Contains(string(config), sameTiming)
}
