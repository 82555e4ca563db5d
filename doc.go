// Package diarchy replicates a state machine within a Go program. Nodes find each other, form
// a cluster and agree on the order of all commands. Then each node's copy of the state
// machine executes these commands:
//
//	node, err := diarchy.Open(ctx, diarchy.Config{
//		Name: name, Dir: dir, Gossip: address, Join: all, Nodes: len(all), TLS: files,
//		Machines: map[string]fsm.Factory{"ledger": newLedger},
//	})
//	defer node.Close()
//	ledger, err := node.OpenGroup(ctx, diarchy.GroupSpec{Name: "ledger", Engine: "vsr"})
//	balance, err := Pay.Call(ctx, ledger, Transfer{"ann", "bob", 5}) // executed exactly once
//	balance, err = Balance.Call(ctx, ledger, "ann")                  // linearizable
//
// Each node has its own name, directory and address, and stays open while the others need it.
// Pay and Balance are declared with package fsm/typed. This package's example is a complete program with one node,
// and examples/embed has three.
//
// A machine can also talk back. [Group.Events] follows its events, [Group.Propose] waits for an answer that
// comes later, and [Group.OpenSession] opens a session whose end the machine is told of.
// [OpenLocks] gives the program locks and elections.
//
// # Which package for what
//
// To write a state machine:
//   - [github.com/diarchy/diarchy/fsm/typed]: typed commands and queries, on a state that is a plain struct
//   - [github.com/diarchy/diarchy/fsm]: timers, waiting calls, and the interface that every machine implements
//   - [github.com/diarchy/diarchy/fsm/sqlite]: a machine whose state is a SQLite database
//   - [github.com/diarchy/diarchy/fsm/kv]: a key-value machine, ready to use
//   - [github.com/diarchy/diarchy/raftengine/raftfsm]: runs a machine written for hashicorp/raft
//   - [github.com/diarchy/diarchy/raftengine/raftimport]: imports the data of a hashicorp/raft cluster
//
// To test it:
//   - [github.com/diarchy/diarchy/fsm/fsmtest]: tests that any machine must pass
//   - [github.com/diarchy/diarchy/clustertest]: a cluster within a test, with faults and simulated time
//
// To run it in a process of its own, under 'diarchy agent':
//   - [github.com/diarchy/diarchy/plugins/sdk]: turns a machine into a plugin; 'diarchy plugin
//     new' writes the whole project
//   - [github.com/diarchy/diarchy/plugins/plugintest]: tests a plugin through the real protocol
//
// To talk to a cluster from another program:
//   - [github.com/diarchy/diarchy/client]: the Go client
//
// To give an embedded node what an agent has:
//   - [github.com/diarchy/diarchy/embedded/clientport]: the port for clients
//   - [github.com/diarchy/diarchy/embedded/backups]: scheduled and continuous backups
//   - [github.com/diarchy/diarchy/server]: serves [Node.Framework] to clients, on the program's own terms
//
// To write a consensus engine:
//   - [github.com/diarchy/diarchy/framework/enginekit/protocol]: start here, with a protocol's handlers and no I/O
//   - [github.com/diarchy/diarchy/framework/enginekit/explorer]: searches such a protocol for bugs
//   - [github.com/diarchy/diarchy/framework/enginekit/runner]: turns it into an engine, for [Config.Engines]
//   - [github.com/diarchy/diarchy/framework/engine]: the contract, for an engine that does its own I/O
//   - [github.com/diarchy/diarchy/framework/enginetest]: tests that any engine must pass
//   - [github.com/diarchy/diarchy/cmd/cli]: the diarchy command with your engines, and
//     [github.com/diarchy/diarchy/compare] compares them under load and faults
//
// The doc of each other package names its audience.
// docs/internals/architecture.md shows how the packages build on each other.
package diarchy
