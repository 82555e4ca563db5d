// Package dev runs clusters of node processes on one machine, for `diarchy dev`, its
// --check, and tests.
//
// It leaves no process behind. A process that it starts exits with its parent, even if the
// parent is killed with SIGKILL. On Linux the kernel then sends the child a signal (the
// parent-death signal). On every system the child also watches its standard input, which
// closes when the parent exits.
//
// The package contains no consensus logic. It starts, kills, pauses and restarts processes,
// injects faults into their networks and disks, chooses ports, writes configurations and
// runs a client. Read process.go first, then cluster.go, faults.go and check.go. builds.go and
// bring.go keep a group's state across edits of the user's plugin.
package dev
