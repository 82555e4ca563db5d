// Package memfs is a [storage.FS] in memory. It is for tests, and for nodes and replicas
// without a directory.
//
// Audience: authors of engines, and tests that inject faults of disks.
//
// It tracks what is durable. [FS.Crash] returns what a power cut would leave: any
// subset of the unsynced sectors, and any subset of the changes to each directory since
// its last sync. That includes the names of directories: if such a name is lost, so is
// everything below it. On request the disk fails, fills up, hangs, or returns corrupted
// data. It is safe for concurrent use. It blocks only on channels of the caller, so it
// also works within testing/synctest.
//
// It does not model performance, links or owners. It stores permissions, but does not
// enforce them. A relative path begins at the root. Only the parts of a file that were
// written need memory.
//
// Read fs.go first, then file.go and crash.go. faults.go has the faults that tests can
// request.
package memfs
