package journal

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/storage"
)

// CheckFiles returns an error that matches [storage.ErrGone] if the log, or a file without which it cannot be opened, was
// deleted, replaced or unmounted. The journal would go on writing to it, so the owner must stop then.
//
// If the shared log is gone, CheckFiles makes the journal detach from it. It syncs nothing, delays no write, and may be
// called after Close.
func (j *Journal) CheckFiles() error { return checkFiles(j) }

func checkFiles(j *Journal) error {
	j.sharing.detachSoonIfGone()
	j.mu.Lock()
	segs := slices.Clone(j.segs)
	j.mu.Unlock()
	for _, g := range segs {
		err := storage.CheckName(g.f, segmentName(j.c.Dir, g.base))
		if err != nil && !g.trimmed.Load() { // the janitor removes a file only after that mark
			return err
		}
	}
	return cmp.Or(
		storage.CheckName(j.record.Raw, filepath.Join(j.c.Dir, recordName)),
		storage.CheckName(j.bootTwin.Raw, filepath.Join(j.c.Dir, bootName)),
		j.c.checkFormatExists(),
	)
}

func (c *Config) checkFormatExists() error {
	name := filepath.Join(c.Dir, formatName)
	f, err := c.FS.OpenFile(name, os.O_RDONLY)
	if err == nil {
		_ = f.Close()
	} else if storage.IsMissing(err) {
		return storage.Gone(name)
	}
	return nil
}

// detachSoonIfGone may be called by any goroutine. If the node crashed while the journal is attached to a shared log that
// is gone, the journal would count as having lost the end of its log.
func (s *sharing) detachSoonIfGone() {
	if s.isAttached.Load() && s.writer.IsLogGone() {
		s.unused.Reset(0)
	}
}
