package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

func TestOptionsAreChecked(t *testing.T) {
	withEngine := func(name string) Options { return Options{Engines: map[string]engine.Driver{name: engines["vsr"]}} }
	withMachine := func(name string) Options { return Options{Machines: map[string]fsm.Factory{name: builtins["kv"]}} }
	many := withMachine("m")
	for i := range 100 {
		many.Machines[fmt.Sprintf("%060d", i)] = builtins["kv"]
	}
	for want, o := range map[string]Options{
		`in Engines, the name "raft" is taken`:       withEngine("raft"),
		`in Engines, a name is empty`:                withEngine(""),
		`in Engines, name "my:paxos" has ':'`:        withEngine("my:paxos"),
		`the driver of "paxos" has no function New`:  {Engines: map[string]engine.Driver{"paxos": {}}},
		`in Machines, the name "kv" is taken`:        withMachine("kv"),
		`in Machines, the name "catalogue" is taken`: withMachine("catalogue"),
		`in Machines, name "builtin:ledger" has ':'`: withMachine("builtin:ledger"),
		`the factory of "ledger" is nil`:             {Machines: map[string]fsm.Factory{"ledger": nil}},
		`more than 4096 bytes together`:              many,
	} {
		if err := o.check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	for _, o := range []Options{{}, withEngine("kv"), withMachine("raft")} {
		if err := o.check(); err != nil {
			t.Error(err)
		}
	}
}
