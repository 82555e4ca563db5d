package budget

import "github.com/diarchy/diarchy/framework/service"

// A Replacement describes a state that a durable state machine is about to load, and the files that it replaces. The
// state machine builds the new files before it deletes the old ones, so the load needs space for both.
type Replacement struct {
	Disk service.Room
	// OldBytes is the size of the present files. NewBytes is that of the state without compression, or 0 if it is unknown.
	OldBytes, NewBytes int64
	Old                Standing
}

// A Standing says what would be lost with the present files.
type Standing uint8

const (
	// Irreplaceable files may be the last good copy.
	Irreplaceable Standing = iota
	// Reproducible files follow from the replica's verified snapshot and intact log, under the build that has written them.
	Reproducible
	// Superseded files are older than a verified snapshot, so the replica would never use them again.
	Superseded
)

// A Placement says where a state is loaded.
type Placement uint8

const (
	Beside  Placement = iota // the old files stay until the new ones are whole
	InPlace                  // the old files are deleted first
	Nowhere                  // the old files stay, and the state is not expected to fit beside them
)

// Placement is the rule for every load into a replica's own durable state machine.
//
// Indexes are in the files but not in a snapshot, so the old files also count as an estimate of the new ones. Half of
// the reserve stays free for the logs if that is possible.
func (r Replacement) Placement() Placement {
	switch {
	case r.Disk.Size == 0, r.Disk.Free-r.Disk.Reserve/2 >= max(r.NewBytes, r.OldBytes):
		return Beside
	case r.Old == Superseded, r.Old == Reproducible && r.Disk.Free+r.OldBytes >= r.NewBytes:
		return InPlace
	case r.Disk.Free >= r.NewBytes:
		return Beside
	}
	return Nowhere
}

// WALBytes is what SQLite's WAL takes in a replay: the SDKs' bound of 48 MiB, and one batch.
const WALBytes = 64 << 20

// LacksForWAL returns how many more bytes the disk needs for the replay after the load, or 0. The old files are gone by
// then wherever the state was loaded, so the WAL does not change the Placement. NewBytes must not include a WAL.
func (r Replacement) LacksForWAL() int64 {
	if r.Disk.Size == 0 {
		return 0
	}
	return max(r.NewBytes+WALBytes+forLogs(r.Disk)-r.Disk.Free-r.OldBytes, 0)
}

// IsFilledByWAL reports whether a disk is full, and would not be if a WAL of so many bytes had kept to its bound.
func IsFilledByWAL(disk service.Room, walBytes int64) bool {
	return disk.Size != 0 && disk.Free < forLogs(disk) && walBytes > WALBytes
}

// BeginReplacement announces that a replica is about to load a state of about so many bytes. It returns the bytes of the
// node's other such loads, whose space this one cannot count on. The caller must call end once.
func (b *Budget) BeginReplacement(bytes int64) (others int64, end func()) {
	return b.replacing.Add(bytes) - bytes, func() { b.replacing.Add(-bytes) }
}
