// Package cli is the command line of Diarchy. A program that calls [Main] has every command of the program diarchy,
// with its own engines and state machines besides:
//
//	func main() {
//		cli.Main(cli.Options{Engines: map[string]engine.Driver{"paxos": paxos.Driver()}})
//	}
//
// The package only wires the others together: flags, configuration, signals, and the names of engines and machines.
// Start with root.go (the command tree, exit codes), then agent.go (the flags and signals of a
// node; the node itself is internal/app/agent) and target.go (how the other commands reach a node).
//
// Audience: authors of engines, and of machines that run inside the node's process.
package cli

import (
	"fmt"
	"os"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// Options say what a program has besides the engines raft and vsr, and the machine kv.
//
// A name has at most 63 letters, digits, '.', '_' and '-', and begins with a letter or digit. Groups store these names, so
// a name must mean the same on all nodes, and for as long as a group has it.
type Options struct {
	// Engines are consensus engines, by the name that a group's setting "engine" has.
	Engines map[string]engine.Driver
	// Machines are state machines that run inside the node's process, by their NAME in builtin:NAME.
	Machines map[string]fsm.Factory
}

// Main runs the command that os.Args names, and exits with its code. If the options have a name that is taken or
// malformed, it runs no command, and exits with 2.
//
// Call it at the beginning of the function main, and with the same options each time: commands such as agent, dev and
// compare start the program again.
func Main(o Options) {
	if err := o.check(); err != nil {
		fmt.Fprintf(os.Stderr, "Error: this program was built with wrong cli.Options: %s\n", err)
		os.Exit(exitUsage)
	}
	o.add()
	if len(os.Args) > 1 && os.Args[1] == "agent" {
		relaxTimers()
	}
	os.Exit(run(os.Args[1:], stdio{in: os.Stdin, out: os.Stdout, err: os.Stderr}))
}
