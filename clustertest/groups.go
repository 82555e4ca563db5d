package clustertest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

// A group is one that the Config describes.
type group struct {
	name       string
	machine    string // as in its GroupSpec
	newMachine func() fsm.Machine
	has        fsm.Capabilities
}

// describeGroups returns the group of Config.Machine first.
func describeGroups(t *testing.T, config Config) ([]group, error) {
	if config.Machine == nil {
		return nil, errors.New("Config.Machine is not set")
	}
	opened, err := describe(t, config.Machine())
	if err != nil {
		return nil, fmt.Errorf("open the state machine: %w", err)
	}
	groups := []group{{cmp.Or(config.Group, opened.Name, "test"), "builtin:test", config.Machine, opened.Capabilities}}
	for i, name := range slices.Sorted(maps.Keys(config.OtherGroups)) {
		newMachine := config.OtherGroups[name]
		if newMachine == nil || name == groups[0].name {
			return nil, fmt.Errorf("Config.OtherGroups[%q] needs a state machine, and another name than the first group", name)
		}
		opened, err := describe(t, newMachine())
		if err != nil {
			return nil, fmt.Errorf("open the state machine of group %s: %w", name, err)
		}
		groups = append(groups, group{name, fmt.Sprint("builtin:test-other-", i+1), newMachine, opened.Capabilities})
	}
	return groups, nil
}

func describe(t *testing.T, m fsm.Machine) (fsm.Opened, error) {
	opened, err := m.Open(fsm.WithDir(t.Context(), t.TempDir()))
	if err != nil {
		return opened, err
	}
	return opened, m.Close()
}

// groupOf returns the configured group with the state machine of a GroupSpec. Unknown names stand for Config.Machine.
func (c *Cluster) groupOf(machine string) group {
	return c.groups[max(0, slices.IndexFunc(c.groups, func(g group) bool { return g.machine == machine }))]
}
