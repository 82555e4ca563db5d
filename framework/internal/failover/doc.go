// Package failover makes one site of a cluster continue without the other ('diarchy standby take-over'). Package plan
// decides what happens to each group, and package failovervote has the agreement on the system group's survivors.
//
// failover.go drives the stages, and participant.go has what every node of the site does in them.
package failover
