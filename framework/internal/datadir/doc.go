// Package datadir is a node's data directory: its layout, its records, and the recovery of a group
// while the node is stopped. No other part of a node uses the file system.
//
// It does not know what a replica stores: package replica and the engines own everything below
// replica/. It does not decide when a replica starts, moves or goes either: package framework does.
//
//	lock                    held while a process uses the directory; has its pid
//	probe                   written every few seconds, to time the disk
//	node.json               Node
//	lineage.json            lineage.Record: by which a copy of this directory is noticed
//	catalogue.json          the newest catalogue seen: the node finds its groups and
//	                        peers in it while the system group is down
//	takeover.json           failovervote.Record: the node's vote in its site's last take-over
//	shared-log/, shared-log.head
//	                        package sharedlog: the newest entries of active replicas; a clean stop removes them
//	programs/               deployed programs: programs.Store
//	trials/                 the data of programs that are tried for a new group
//	groups/UUID/group.json  Record
//	groups/UUID/replica/    GroupConfig.Dir of the replica
//	groups/UUID/contradicted.json
//	                        Contradiction, only if the replica must stay closed
//	groups/UUID.deleted     a replica while it is being deleted
//	groups/UUID.REASON      a replica that was set aside: unreadable, incarnation-N, contradicted, old-copy, unfit
//	groups/UUID.recovering, groups/UUID.before-recovery-TIME
//	                        a recovery's copy of a replica, and the original
//
// Invariants:
//   - each JSON file is replaced atomically: written under another name, synced, renamed, and the
//     directory synced;
//   - node.json, lineage.json and group.json are indispensable, so each has a copy beside it that is never older,
//     and that is used when the file is damaged (copies.go);
//   - a replica that has run never starts empty, because it no longer knows how it has voted;
//   - once the directory is deleted, replaced or unmounted, no record is written to its path (gone.go);
//   - only a recovery takes a record's eras back, and they go on describing the data beside it (eras.go);
//   - a recovery changes no file of a replica, and a crash leaves the old one or the new one.
//
// Read dir.go first, then node.go and records.go. replica.go makes, sets aside and deletes a replica's
// directory. Recovery begins in recover.go, and export.go reads a replica that does not run.
package datadir
