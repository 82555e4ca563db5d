// Package vsrsim simulates whole clusters of [vsr.Replica] with clients, network, disks
// and state machines. Runs are deterministic.
//
// The protocol core is the production code. Everything around it is simulated and
// faulty, within the fault model (decision D21 in vsrengine/DESIGN.md). Messages are
// lost, delayed, duplicated and replayed. Processes crash with writes in flight. Disks
// hang, tear writes and corrupt data. Operators change the membership meanwhile.
// Checkers examine every message, record and applied entry. In the second phase of a
// run, some replicas have no more faults while the rest stays broken. The replicas without
// faults must then make progress.
//
// The driver (vsrengine), the wire format and the disk format are not tested here. The
// package reads no clock and no global random source. The same seed, lane and options give
// the same run, byte for byte. A lane is a named preset for the options: it says which
// faults are combined.
//
// Read options.go first (what defines a run), then lanes.go (the lanes), world.go (the main
// loop) and node.go (how a replica's output is carried out). net.go, disk.go, clients.go,
// machine.go and snapshots.go simulate a replica's surroundings. faults.go, rot.go,
// atlas.go, operator.go, wiped.go and ambush.go inject faults. check*.go states what must hold, and
// live.go is the second phase. The entry points are [Run], [RunWith] and [Hunt] in run.go
// and [Soak] in soak.go.
package vsrsim
