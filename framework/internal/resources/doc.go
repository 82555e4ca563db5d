// Package resources measures a node's memory and disk, and knows which nodes of the cluster are short of
// either. It also estimates what one more replica needs, for package placer.
//
// It does not act on a shortage. Package health judges what a replica must do, package replica refuses
// commands, and package framework lets replicas stand aside.
//
// Invariants:
//   - measuring happens in the background: a command only loads one pointer (Watch.Shortages);
//   - a disk that hangs holds up no caller but that of Watch.DiskNow, and no node that stops;
//   - a resource whose size is unknown is never short.
//
// Read watch.go first. disk.go times the disk, use.go counts the files, and placing.go has the rules.
package resources
