// Package engineswitch takes one replica through its group's switches of engines. It compares the replica's
// eras with those in its record, and takes the next step, again and again. On the group's leader it
// also decides the switch, seals the old era and tells the catalogue.
//
// It does not begin a switch: an operator enters that into the catalogue, and package framework copies
// it into the record. Nor does it join the logs of two engines: package eras does.
//
// Invariants:
//   - a replica acts only on what is durable in its record;
//   - a replica never founds an era whose engine has run here, unless a recovery has dropped that data;
//   - a leader seals only after the catalogue has accepted its decision in its present term;
//   - no step depends on memory that a new leader or a restart would lack, so any later leader can take over.
//
// Read engineswitch.go first, then the method "step" in steps.go. lead.go has the leader's part, and
// decision.go its rules.
package engineswitch
