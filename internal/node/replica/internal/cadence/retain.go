package cadence

import "github.com/diarchy/diarchy/framework/engine"

const (
	// historyBytes bounds the snapshots and the log before the newest. With DiskBytes after it and the engine's spare
	// files, a small state takes less than 100 MB.
	historyBytes = 52 << 20
	// historyEntries is as far as two snapshots reach that are not early.
	historyEntries = 2 * Entries
	// historyStep is the least log between two older snapshots. The history shrinks by about so much at a time.
	historyStep = DiskBytes * 3 / 4

	// These bound what is kept for the continuous backup. Each entry also takes memory, in the engine's index.
	backlogBytes   = 1 << 30
	backlogEntries = 1_000_000
)

// ForHistory answers engine.Config.Retain with the snapshots from which exports can start.
func ForHistory(all []engine.StoredSnapshot) (keep []int) {
	var snapshots int64 // from the present one on
	for _, s := range all {
		snapshots += s.Bytes
	}
	for i, s := range all[:max(0, len(all)-2)] {
		// A log that begins with the group is not kept: a new member would replay it all.
		fits := s.At != 0 && snapshots+s.LogBytes <= historyBytes && s.LogEntries < historyEntries
		if fits && (keep == nil || all[keep[len(keep)-1]].LogBytes-s.LogBytes >= historyStep) {
			keep = append(keep, i)
		}
		snapshots -= s.Bytes
	}
	return keep
}

// ForBackup answers engine.Config.Retain for a continuous backup that has the log up to a position, or 0 if that is unknown.
func ForBackup(all []engine.StoredSnapshot, has engine.Position) (keep []int) {
	i := 0
	for i+1 < len(all) && all[i+1].At <= has {
		i++
	}
	if i >= len(all)-2 || all[i].Bytes+all[i].LogBytes > backlogBytes || all[i].LogEntries > backlogEntries {
		return nil
	}
	return []int{i}
}
