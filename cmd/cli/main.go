// Package cli is the command line of Diarchy. It only wires the other packages together:
// flags, configuration, signals, and the names of engines and machines.
//
// Start with root.go (the command tree, exit codes), then agent.go (the flags and signals of a
// node; the node itself is internal/app/agent) and target.go (how the other commands reach a node).
//
// Audience: authors of engines.
package cli

import (
	"os"
)

// Options say what a program has besides what cmd/diarchy has.
type Options struct{}

// Main runs the command that os.Args names, and exits with its code.
func Main(Options) {
	if len(os.Args) > 1 && os.Args[1] == "agent" {
		relaxTimers()
	}
	os.Exit(run(os.Args[1:], stdio{in: os.Stdin, out: os.Stdout, err: os.Stderr}))
}
