// Engine-paxos is the program diarchy with a third engine: its groups can run on "paxos".
package main

import (
	"github.com/diarchy/diarchy/cmd/cli"
	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/runner"
)

func main() {
	cli.Main(cli.Options{Engines: map[string]engine.Driver{"paxos": runner.Driver(paxos.Spec)}})
}
