package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/fsm"
)

// variants maps an engine's name to a function that applies a variant of this engine. The
// variant is a word after the colon, such as "boltdb" in "raft:boltdb".
var variants = map[string]func(word string, a *compare.Agents){
	"raft": func(word string, a *compare.Agents) {
		if word == "packed" || word == "stock" {
			a.Options[word] = "true"
		} else {
			a.Options["log_store"] = word
		}
	},
	"vsr": func(word string, a *compare.Agents) { a.Durability = word },
}

// contestantNamed parses "vsr", "raft:boltdb" or "raft:wal+heartbeat=200ms".
func contestantNamed(name string) (compare.Agents, error) {
	driver, rest, _ := strings.Cut(name, ":")
	d, ok := engines[driver]
	if !ok {
		return compare.Agents{}, usagef("--engines: no engine %q: expected %s; docs/engines/tutorial.md explains how to add your own engine", driver, strings.Join(engineNames(), ", "))
	}
	a := compare.Agents{Name: name, Driver: driver, Implementation: d, Options: map[string]string{}, Timeouts: d.Timeouts}
	for _, word := range strings.FieldsFunc(rest, func(c rune) bool { return c == '+' }) {
		if key, value, ok := strings.Cut(word, "="); ok {
			a.Options[key] = value
		} else if variant := variants[driver]; variant != nil {
			variant(word, &a)
		} else {
			return a, usagef("--engines %s: engine %s has no variants", name, driver)
		}
	}
	if d.Check == nil {
		return a, nil
	}
	if err := d.Check(a.Durability, a.Options); err != nil {
		return a, usagef("--engines %s: %v", name, err)
	}
	return a, nil
}

// contestants returns the engines that --engines names, and etcd if --etcd is set.
func (f *compareFlags) contestants(ctx context.Context, exe string, m machineUnderTest) ([]compare.Contestant, error) {
	var out []compare.Contestant
	for _, name := range f.Engines {
		a, err := contestantNamed(name)
		if err != nil {
			return nil, err
		}
		if !f.inProcess {
			a.Program, a.Plugins = exe, m.plugins
			out = append(out, a.Contestant())
			continue
		}
		if m.plugins != "" {
			return nil, usagef("--in-process runs the bundled machine in this process: leave --machine out")
		}
		p := compare.InProcess{Name: a.Name, Driver: engines[a.Driver], Durability: a.Durability, Options: a.Options, Timeouts: a.Timeouts}
		p.Machine = m.builtin
		out = append(out, p.Contestant())
	}
	if len(f.etcd) > 0 {
		if len(m.commands) > 0 {
			return nil, usagef("--etcd can only run etcd's own key-value store: leave --machine out")
		}
		e := compare.Etcd{Name: "etcd", Endpoints: f.etcd}
		if err := e.Check(ctx); err != nil {
			return nil, fmt.Errorf("--etcd: %w", err)
		}
		out = append(out, e.Contestant())
	}
	return out, nil
}

// machineUnderTest is the state machine that every replica runs.
type machineUnderTest struct {
	// The field "name" is the group's setting "machine". The field "plugins" has the plugin
	// blocks that the nodes need for that machine.
	name, plugins string
	// commands and queries are the workload. For the bundled machine they are empty, and the
	// comparison uses a built-in workload.
	commands, queries [][]byte
	// builtin is nil unless the machine is one of Options.Machines.
	builtin fsm.Factory
}
