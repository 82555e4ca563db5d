// Diarchy is the program diarchy with a third engine: it has every command, and its groups can run on "etcdraft".
package main

import (
	"example.com/engine-etcdraft"
	"github.com/diarchy/diarchy/cmd/cli"
	"github.com/diarchy/diarchy/framework/engine"
)

func main() {
	cli.Main(cli.Options{
		Engines: map[string]engine.Driver{"etcdraft": etcdraft.Driver()},
	})
}
