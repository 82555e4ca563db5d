package replica

import (
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/cadence"
	"github.com/diarchy/diarchy/framework/replica/internal/events"
	"github.com/diarchy/diarchy/storage"
)

// retention keeps early snapshots from shortening what a replica has of its past. It is safe for concurrent use.
type retention struct {
	replica *shared
	enabled bool // the operator has not chosen the interval; set once, before the engine starts

	// These describe the snapshot that is being stored.
	at        atomic.Uint64
	requested atomic.Bool // whoever has asked for it expects a shorter log
}

// forEngine returns engine.Config.Retain.
func (r *retention) forEngine() func([]engine.StoredSnapshot) []int {
	if !r.enabled {
		return nil
	}
	return r.choose
}

func (r *retention) choose(all []engine.StoredSnapshot) (keep []int) {
	if len(all) == 0 || r.replica.keepsLogShort() {
		return nil
	}
	if !r.requested.Load() {
		keep = cadence.ForHistory(all)
	}
	if f := r.replica.feed.Load(); f != nil {
		era := r.at.Load() - uint64(all[len(all)-1].At) // an engine counts from the beginning of its era
		keep = append(keep, cadence.ForBackup(all, engine.Position(max(uint64(f.Stored()), era)-era))...)
	}
	return keep
}

// eventsFile has the events from before an early snapshot, which a restart would otherwise have got from its replay. It
// is a cache, and is not synced. Earlier releases ignore it.
const eventsFile = "events.cache"

const savedEventBytes = 4 << 20

// saveEvents is called when the snapshot at a position is durable.
func (r *retention) saveEvents(before events.Excerpt, at engine.Position) {
	if before.IsEmpty() || r.replica.keepsLogShort() {
		return
	}
	dir := r.replica.dataDir
	f, err := storage.Create(dir.FS, dir.Path(eventsFile))
	if err == nil {
		_, err = f.Write(before.Encode(at))
		_ = f.Close() // the checksum finds what is lost
	}
	if err != nil {
		r.replica.log.Warn("after a restart, this replica will lack the events from before its snapshot", "err", err)
	}
}

// loadEvents is called when the ring has started again at a snapshot.
func (r *retention) loadEvents(at engine.Position) {
	if !r.enabled || at == 0 {
		return
	}
	dir := r.replica.dataDir
	if b, err := storage.ReadFile(dir.FS, dir.Path(eventsFile)); err == nil {
		r.replica.events.Refill(b, at)
	}
}

// dropEvents is called after each snapshot. A file that stays is of no use, and does no harm.
func (r *retention) dropEvents() {
	if dir := r.replica.dataDir; r.replica.emits.Load() {
		_ = dir.FS.Remove(dir.Path(eventsFile))
	}
}
