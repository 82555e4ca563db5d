// Package sharedlog lets the journals of one node share their syncs, so that the node's syncs a second do not grow
// with its active groups. It is a redo log. A journal makes a write durable here, and defers the write to its own files
// until a checkpoint. After a crash, the log returns the deferred writes as a [Backlog].
//
// Audience: authors of engines, who usually only pass engine.Config.SharedLog on to journal.Config.SharedLog,
// and call journal.ApplyBacklog in engine.Driver.ApplyBacklog.
//
// The package knows no journal: a write is bytes at a position of a [Writer]. It never makes a journal fail. If the
// log is full, broken or not needed, it refuses the write, and the journal syncs its own file.
//
// The log is a ring of frames in one file. A frame has the writes that one sync has made durable, and is stored twice.
// The head, a second file outside the log's directory, says where the log begins and how far it was durable.
// Both exist from the first need for them until a clean close. That time is a session.
//
// docs/internals/adr/0009-shared-log.md has the reasons, and docs/internals/vsr-formats.md the bytes.
// Read writer.go first, then log.go, checkpoint.go and backlog.go. erase.go overwrites old frames, for a purge.
package sharedlog
