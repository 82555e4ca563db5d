package engine

// LogSizer is an optional interface of an Engine whose entries can take much more disk space than their data, as when
// each write takes whole blocks. With it, that space counts towards the next snapshot.
type LogSizer interface {
	// LogBytes returns the disk space of the announced entries in (after, through], or 0 if it is unknown. It is quick.
	LogBytes(after, through Position) int64
}

// A StoredSnapshot is a snapshot that the log still continues. See Config.Retain.
type StoredSnapshot struct {
	// At is 0 for the state of a new group, which needs no file.
	At    Position
	Bytes int64
	// LogEntries and LogBytes are the length and the disk space of the log from there to the newest snapshot.
	LogEntries, LogBytes int64
}
