package etcdraft

import "github.com/diarchy/diarchy/storage"

// openUnsynced opens a file whose Sync does nothing. The tests never switch the computer off,
// so the data survives without a sync.
func openUnsynced(fsys storage.FS, path string) (file, error) {
	f, err := openFile(fsys, path)
	return unsynced{f}, err
}

type unsynced struct{ file }

func (unsynced) Sync() error { return nil }
