package agent

import (
	"fmt"
	"html/template"
	"maps"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/plugins"
)

// Program has the engines and machines that are compiled into the program that runs the agent.
type Program struct {
	// Engines are the consensus engines, by the name that configurations use. One of them must
	// be "raft", because the system group runs on it.
	Engines map[string]engine.Driver
	// Builtins are the state machines that run inside the process, by their NAME in builtin:NAME.
	Builtins map[string]fsm.Factory
	// TermText formats a term with an engine's own word for it. It may be nil.
	TermText func(engine string, t engine.Term) string
	// Explain is server.Config.Explain.
	Explain func(name string) template.HTML
}

// Known returns the engines and machines that a configuration may name, and the checks of its
// settings. The result is for [config.Config.Check].
func (p Program) Known() config.Known {
	k := assembly.Known(p.Engines, checks()...)
	k.Builtins, k.CheckGroup = slices.Sorted(maps.Keys(p.Builtins)), p.checkGroup
	k.CheckPlugin = func(plugin config.Plugin) error {
		_, err := plugins.Verify(specOf(plugin))
		return err
	}
	return k
}

func specOf(p config.Plugin) plugins.Spec {
	s := plugins.Spec{
		Name: p.Name, Version: p.Version, Exact: p.Exact, Path: p.Path, SHA256: p.SHA256, Args: p.Args, Files: p.Files,
		User: p.User, BatchDeadline: p.BatchDeadline, LoadDeadline: p.LoadDeadline,
		Limits: plugins.Limits{MemoryBytes: p.Limits.Memory, OpenFiles: p.Limits.OpenFiles, AnswerBytes: p.Limits.Answer},
	}
	for _, k := range slices.Sorted(maps.Keys(p.Env)) {
		s.Env = append(s.Env, k+"="+p.Env[k])
	}
	return s
}

func specsOf(ps []config.Plugin) []plugins.Spec {
	specs := make([]plugins.Spec, 0, len(ps))
	for _, p := range ps {
		specs = append(specs, specOf(p))
	}
	return specs
}

// machines returns a function that finds the factory for a group's machine, from names
// such as builtin:kv or plugin:orders.
func (p Program) machines(host *plugins.Host) func(group, machine string) (fsm.Factory, error) {
	return func(group, machine string) (fsm.Factory, error) {
		kind, name, _ := strings.Cut(machine, ":")
		if kind == "plugin" {
			return host.FactoryFor(name, group)
		}
		if f, ok := p.Builtins[name]; ok && kind == "builtin" {
			return f, nil
		}
		return nil, fmt.Errorf("no machine %q: expected builtin:%s or plugin:NAME", machine, strings.Join(slices.Sorted(maps.Keys(p.Builtins)), ", builtin:"))
	}
}
