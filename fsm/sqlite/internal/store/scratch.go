package store

import (
	"cmp"
	"context"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// selectInScratch lends SQLite to a tool that has none; see [fsm.Statement].
func (s *Store) selectInScratch(ctx context.Context, statement fsm.Statement) (found fsm.Selection, err error) {
	c, err := s.dir.Open(statement.ScratchFile, conn.Options{CacheBytes: loadCacheBytes})
	if err != nil {
		return found, err
	}
	defer c.Close()
	err = cmp.Or(c.Interrupt(ctx), c.Do(func(raw *sqlite3.Conn) (err error) {
		if err = raw.Exec(statement.ScratchScript); err == nil {
			found, err = selectRows(raw, statement)
		}
		return err
	}))
	return found, err
}
