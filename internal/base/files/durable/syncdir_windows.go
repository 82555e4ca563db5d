package durable

// syncDir does nothing: NTFS journals file names, and Windows cannot open a directory
// for writing.
func syncDir(string) error { return nil }
