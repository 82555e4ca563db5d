// Package datadir locates the files in a replica's data directory, which may be in memory.
//
// Besides the engine's directory it has the staged backups, the directories of durable state machines, and small records,
// such as those of a halt, a quarantine, and the builds that have run the log. The owner of each file names it and knows
// its format. The directory of a whole node is in package framework/internal/datadir.
package datadir
