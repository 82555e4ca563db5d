package replica

import (
	"errors"
	"io/fs"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage"
)

// A replica that has got its state from another has that one's faults too. So until the states have agreed again, a check
// does not count it as a second witness (package digests). This file remembers that through a restart.

const copiedFile = "copied.json"

type copiedRecord struct {
	Position engine.Position `json:"position"`
}

func (s *shared) loadCopied() {
	var r copiedRecord
	if err := storage.ReadJSON(s.dataDir.FS, s.dataDir.Path(copiedFile), &r); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot read whether this replica's state is a copy: it counts as one", "err", err)
		r.Position = s.source.status().Last
	}
	s.checker.copiedAt.Store(uint64(r.Position))
}

// noteSource is called when a state machine has loaded the snapshot at a position. If that is before the copy, the copy is gone.
func (dv *divergenceDetector) noteSource(at engine.Position, foreign bool) {
	if foreign || uint64(at) < dv.checker.copiedAt.Load() {
		dv.noteCopied(at)
	}
}

func (dv *divergenceDetector) noteCopied(at engine.Position) {
	if !dv.checker.enabled || dv.st.level < level.StateChecks || dv.checker.copiedAt.Swap(uint64(at)) == uint64(at) {
		return
	}
	if err := storage.WriteJSON(dv.dataDir.FS, dv.dataDir.Path(copiedFile), copiedRecord{at}); err != nil {
		dv.log.Warn("cannot save that this replica's state is a copy: after a restart it counts as its own", "err", err)
	}
}
