package replica

import (
	"crypto/sha256"
	"encoding/binary"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
)

// The id of a restored history tells which backup it began with: its first half is random, and the second is a hash of
// that and of the backup's point in its own history. So a restore that is run again can tell its own work from other
// data, and the group stores nothing for that. The payload's hash would not do, because two plays of one log can write
// different bytes.

// historyAfter replaces the second half of an id.
func historyAfter(id engine.UUID, backup *statefile.Info) engine.UUID {
	const half = len(id) / 2
	point := append(id[:half:half], backup.History[:]...)
	point = binary.LittleEndian.AppendUint64(point, backup.Number)
	point = binary.LittleEndian.AppendUint64(point, uint64(backup.Time))
	sum := sha256.Sum256(point)
	copy(id[half:], sum[:])
	return id
}

// BeganWith reports whether a group's history began with the restore of a backup. It returns false if the group has
// ever had a forced recovery, if an earlier release has restored it, or if the backup cannot be read.
func BeganWith(history engine.UUID, backup io.Reader) bool {
	_, info, err := statefile.ReadHead(backup)
	return err == nil && historyAfter(history, &info) == history
}
