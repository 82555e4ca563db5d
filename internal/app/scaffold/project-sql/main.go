// Yourplugin is a replicated state machine for Diarchy. Package machine has its code;
// main only serves it as a plugin.
package main

import (
	"github.com/diarchy/diarchy/internal/app/scaffold/project-sql/machine"
	"github.com/diarchy/diarchy/plugins/sdk"
)

func main() { sdk.Serve(machine.New()) }
