// Package journal stores one replica on disk: its log, its view record, its snapshots,
// and the identity of their owner. Both engines use it. It speaks in the value types of
// package vsr, because the files hold entries, view records and memberships as VSR sends them.
// These types stay there: their methods choose a view's primary and begin an epoch, which is protocol.
//
// Audience: authors of engines.
//
// Writes that were reported durable survive a power cut at any moment. At start the journal
// distinguishes three kinds of records: intact ones, those whose write a power cut
// interrupted, and those that were damaged later. If another replica may have a good copy of
// a damaged record, the journal reports the damage to its owner, and continues. After a failed
// write or sync, nothing more is written.
//
// One goroutine writes. It takes the whole queue, does one write and one
// fdatasync, and reports the ticket (the number) of the last durable write. A second
// goroutine prepares log files ahead of time and removes old ones. A third, the scrubber,
// looks for damage.
//
// On a node with many active journals, a write is made durable in the node's shared log instead, and reaches the
// journal's files later (shared.go).
//
// The journal does not know the protocol. Package vsr decides what an entry means, which
// of two entries with the same op is valid, and when damage is repaired. The journal
// opens no network connection, and keeps a body in memory only until it is written.
//
// docs/internals/vsr-formats.md describes every byte on disk. Read writer.go first, then scan.go
// (reads the log at start) and open.go. lostend.go decides whether the log may have been longer.
// create.go makes new directories, and fill.go explains how
// new log files get their disk space. On Linux, the log bypasses the page cache
// (direct_linux.go in package storage).
package journal
