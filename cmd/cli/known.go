package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/internal/manual"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine"
)

// engines are the consensus engines, by the name that configurations use. Main adds those of its options.
var engines = map[string]engine.Driver{
	"raft": raftengine.Driver(),
	"vsr":  vsrengine.Driver(),
}

func engineNames() []string { return slices.Sorted(maps.Keys(engines)) }

// inspectors print the files of each engine for 'journal inspect'.
var inspectors = map[string]inspector{
	"vsr": {
		always: true,
		holds:  func(dir string) bool { return hasAnyFile(dir, "format", "record", "boot", "log/*.seg") },
		print:  func(dir string, w io.Writer) error { return vsrengine.Inspect(storage.OS, dir, w, eras.Describe) },
	},
	"raft": { // raft has these files only with its default log store
		holds: func(dir string) bool {
			return hasAnyFile(dir, "journal/format", "journal/record", "journal/boot", "journal/log/*.seg")
		},
		print: func(dir string, w io.Writer) error { return raftengine.Inspect(storage.OS, dir, w, eras.Describe) },
	},
}

// terms has a function for each engine that uses another word for "term", such as VSR's
// "view". The function formats a term with that word.
var terms = map[string]func(engine.Term) string{"vsr": vsrengine.TermText}

// termOf names a term in the words of its engine.
func termOf(engine string, t engine.Term) string {
	if text, ok := terms[engine]; ok {
		return text(t)
	}
	return fmt.Sprintf("term %d", t)
}

// builtins are the state machines that run inside the node's process. Main adds those of its options.
var builtins = map[string]fsm.Factory{
	"kv": newBuiltinKV,
}

// builtinNames returns the built-in machines as groups name them, such as builtin:kv.
func builtinNames() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(builtins)) {
		names = append(names, "builtin:"+name)
	}
	return names
}

// check returns an error unless the options can be added to the program's engines and machines.
func (o Options) check() error {
	ownEngines, ownMachines := slices.Sorted(maps.Keys(o.Engines)), slices.Sorted(maps.Keys(o.Machines))
	for _, name := range ownEngines {
		_, taken := engines[name]
		if err := checkName(name, taken); err != nil {
			return fmt.Errorf("in Engines, %w", err)
		}
		if o.Engines[name].New == nil {
			return fmt.Errorf("in Engines, the driver of %q has no function New", name)
		}
	}
	for _, name := range ownMachines {
		if err := checkName(name, builtins[name] != nil || "builtin:"+name == catalogue.MachineName); err != nil {
			return fmt.Errorf("in Machines, %w", err)
		}
		if o.Machines[name] == nil {
			return fmt.Errorf("in Machines, the factory of %q is nil", name)
		}
	}
	if catalogue.NewCompiled(append(engineNames(), ownEngines...), slices.AppendSeq(ownMachines, maps.Keys(builtins))) == nil {
		return fmt.Errorf("the names of all engines and machines have more than %d bytes together", catalogue.CompiledBytesMax)
	}
	return nil
}

func checkName(name string, taken bool) error {
	if taken {
		return fmt.Errorf("the name %q is taken by Diarchy itself: choose another", name)
	}
	return service.ValidName(name)
}

// add makes checked options a part of the program. No command may have begun.
func (o Options) add() {
	maps.Copy(engines, o.Engines)
	maps.Copy(builtins, o.Machines)
}

// thisProgram returns the engines and machines for an agent.
func thisProgram() agent.Program {
	return agent.Program{Engines: engines, Builtins: builtins, TermText: termOf, Explain: manual.HTML}
}
