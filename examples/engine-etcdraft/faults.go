package etcdraft

import (
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// withFaults wraps the function that opens the log's files. Writes and syncs of these files then
// suffer the disk faults that are injected into this node.
func withFaults(faults *engine.DiskFaults, open opener) opener {
	if faults == nil {
		return open
	}
	return func(fsys storage.FS, path string) (file, error) {
		f, err := open(fsys, path)
		return faultyFile{f, faults}, err
	}
}

type faultyFile struct {
	file
	faults *engine.DiskFaults
}

func (f faultyFile) WriteAt(b []byte, at int64) (int, error) {
	if err := f.faults.Store(); err != nil {
		return 0, err
	}
	return f.file.WriteAt(b, at)
}

func (f faultyFile) Sync() error {
	if err := f.faults.Sync(); err != nil {
		return err
	}
	return f.file.Sync()
}
