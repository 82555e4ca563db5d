package journal

import (
	"errors"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// RemoveDamagedSnapshots reads every snapshot completely, which Open does not do, and removes the
// files of the damaged ones. It returns the intact snapshots, oldest first, and the number of the
// others. It is for the recovery of a group: call it after Open, before any write.
func (j *Journal) RemoveDamagedSnapshots() (intact []vsr.Snapshot, removed int, err error) {
	j.mu.Lock()
	all, names := slices.Clone(j.snaps), slices.Clone(j.lostFiles)
	j.mu.Unlock()
	for _, s := range all {
		switch err := s.verify(nil); {
		case err == nil:
			intact = append(intact, s.meta)
		case errors.Is(err, ErrDamaged):
			names = append(names, s.name)
		default:
			return nil, 0, fmt.Errorf("journal: read %s: %w", s.name, err)
		}
	}
	j.mu.Lock()
	j.dropSnapshots(func(s *snapshotFile) bool { return slices.Contains(names, s.name) })
	j.lostFiles = nil
	j.mu.Unlock()
	j.removeObsolete() // closes the files; a failed removal is noticed below
	if err := j.c.removeAll(names); err != nil {
		return nil, 0, fmt.Errorf("journal: remove a damaged snapshot: %w", err)
	}
	return intact, len(names), nil
}
