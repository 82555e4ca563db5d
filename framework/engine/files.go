package engine

// FileChecker is an optional interface of an Engine that keeps files open. Writes to a deleted file succeed, so without it
// an engine acknowledges entries that a restart will not find, until its whole directory is gone.
type FileChecker interface {
	// CheckFiles returns an error that matches storage.ErrGone if a file that a restart needs was deleted, replaced or
	// unmounted (see storage.CheckName), and otherwise nil. The host calls it up to once a second, concurrently with all
	// other methods, and also after the engine has stopped. It must not sync, or delay a write.
	CheckFiles() error
}
