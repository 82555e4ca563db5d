// Package replica is one replica of a group: it joins an engine to a machine. Clients'
// commands are proposed to the engine. Once the engine has committed them, the machine
// executes each command exactly once and in order, even if it crashes in between.
//
// The package does not know nodes, the catalogue, or which engine it has. [Group] is its API, and a [Playback]
// executes an export of a group's log without an engine.
//
// The applier (applier.go) executes the log. It has four parts, whose files share a prefix: snapshot_schedule.go decides
// when a snapshot is taken, crash.go handles a command that crashes the machine, divergence.go detects a replica that
// differs, and upgrade.go switches to another version.
//
// Read DESIGN.md in this folder first. It has the paths of a write and a read, the states of a machine, what the log
// alone decides, why a skip, an audit and a borrowed state are safe, and which file has what.
package replica
