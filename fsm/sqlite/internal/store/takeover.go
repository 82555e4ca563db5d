package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/format"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
	"github.com/diarchy/diarchy/internal/machine/walgate"
)

// These are the steps of fsm.TakeOver. Only the writer calls them.

// CanShare reports whether the driver's locks are those of SQLite in other languages, so that both can have a file open.
const CanShare = runtime.GOOS == "linux" || runtime.GOOS == "darwin"

// An heir is what a store knows of the file that it is taking over.
type heir struct {
	path    string
	number  int
	tallies format.Tallies // nil if the file has all migrations
	writer  *guard.Guard   // from Prepare to MoveIn
}

// Offer lets another version survey the file.
func (s *Store) Offer() error {
	s.current.checkpoints.pause()
	return format.BeginTallies(s.Writer().Conn)
}

// Keep undoes Offer.
func (s *Store) Keep() error {
	if err := format.EndTallies(s.Writer().Conn); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return conn.ErrClosed
	}
	s.current.checkpoints.stop()
	checkpoints, err := startCheckpoints(s.dir, fileOf(s.number), s.Writer().Conn, s.durable)
	if err == nil {
		s.current.checkpoints = checkpoints
	}
	return err
}

// Survey counts the tables of the state in another directory, unless that has all migrations.
func (s *Store) Survey(ctx context.Context, dir string, hasAll func(*guard.Guard) (bool, error)) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	h := &s.heir
	if h.number = newest(entries); h.number == 0 {
		return fmt.Errorf("%s has no state", dir)
	}
	h.path = filepath.Join(dir, fileOf(h.number))
	g, err := guard.Open(s.dir, h.path, guard.Read, s.reverse)
	if err != nil {
		return err
	}
	defer g.Close()
	if err := cmp.Or(g.Interrupt(ctx), g.Begin()); err != nil {
		return err
	}
	if done, err := hasAll(g); done || err != nil {
		return err
	}
	h.tallies, err = format.Survey(g.Conn)
	return err
}

// newest returns the highest number of a state, or 0.
func newest(entries []os.DirEntry) (number int) {
	for _, e := range entries {
		if m := ours.FindStringSubmatch(e.Name()); m != nil && m[2] == "" {
			n, _ := strconv.Atoi(m[1]) // 0 for incoming.db
			number = max(number, n)
		}
	}
	return number
}

// Prepare migrates the surveyed file in a transaction, which stays open. Query sees it. It reports whether there were migrations.
func (s *Store) Prepare(ctx context.Context, migrate Migrate) (bool, error) {
	h := &s.heir
	g, err := guard.Open(s.dir, h.path, guard.Migrate, s.reverse)
	if err != nil {
		return false, err
	}
	h.writer = g
	// A power cut may take batches back, but no migration: without it this version could not open the file.
	synced := "pragma synchronous = full"
	if h.tallies == nil {
		synced = synchronous(true)
	}
	if err := cmp.Or(g.Interrupt(ctx), g.Script(synced+"; pragma wal_autocheckpoint = 0"), g.Begin()); err != nil {
		return false, err
	}
	if err := h.tallies.Finish(g.Conn); err != nil {
		return false, err
	}
	migrated, err := migrate(g, nil)
	if err == nil && migrated {
		err = format.Settle(g.Conn, h.tallies.Without(g.Written()))
	}
	g.OnlyRead()
	return migrated, cmp.Or(err, g.Interrupt(context.Background()))
}

// CommitTakeOver ends the transaction of Prepare, with the host's bytes in it.
func (s *Store) CommitTakeOver(mark []byte) error {
	if s.heir.writer == nil {
		return errors.New("no takeover is prepared")
	}
	return commit(s.heir.writer.Conn, append([]byte{}, mark...))
}

// MoveIn makes the file that was taken over the state. Its directory has the given name by now.
func (s *Store) MoveIn(dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.heir.writer == nil {
		return conn.ErrClosed
	}
	defer s.heir.writer.Close() // afterwards: the first connection to a file reads its whole WAL
	s.closeCurrent()
	s.dir.Move(dir)
	s.wal, s.number, s.heir = walgate.New(dir), s.heir.number, heir{}
	return s.openNewest()
}
