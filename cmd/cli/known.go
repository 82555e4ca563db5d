package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/eras"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/agent"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine"
)

// engines are the consensus engines, by the name that configurations use. To add an
// engine, add a line here.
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

// builtins are the state machines that run inside the node's process.
var builtins = map[string]fsm.Factory{
	"kv": newBuiltinKV,
}

// thisProgram returns the engines and machines for an agent.
func thisProgram() agent.Program {
	return agent.Program{Engines: engines, Builtins: builtins, TermText: termOf}
}
