package store

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"regexp"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/format"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
	"github.com/diarchy/diarchy/internal/base/files/durable"
)

const (
	pagesHead      = "SQLite format 3\x00"
	loadCacheBytes = 16 << 20
)

var laterHead = regexp.MustCompile(`^\{"sqlite":\d+,"schema":`)

// Migrate brings a new file up to date, in a transaction. If the snapshot was no database, the file is empty, and
// foreign has the snapshot. Migrate reports whether it has changed anything.
type Migrate func(g *guard.Guard, foreign io.Reader) (changed bool, err error)

// Create replaces the state by an empty one.
func (s *Store) Create(ctx context.Context, migrate Migrate) error {
	return s.replace(ctx, nil, func() error { return s.build(ctx, format.Create) }, func(g *guard.Guard) (bool, error) {
		_, err := migrate(g, nil)
		return true, err
	})
}

// Restore replaces the state by a snapshot's. After an error the old file is untouched, unless the new one is whole.
func (s *Store) Restore(ctx context.Context, snapshot io.Reader, mark []byte, migrate Migrate) error {
	r := bufio.NewReaderSize(&sticky{r: snapshot}, 256<<10)
	head, err := r.Peek(len(format.Head))
	if err != nil && err != io.EOF {
		return err
	}
	var foreign io.Reader
	var fill func() error
	switch {
	case string(head) == format.Head:
		fill = func() error { return s.build(ctx, func(c *conn.Conn) error { return format.Load(c, r) }) }
	case bytes.HasPrefix(head, []byte(pagesHead)):
		fill = func() error { return copyTo(s.dir.Path(incoming), r) }
	case laterHead.Match(head):
		return errors.New("the snapshot has a later format than this program knows: build it with a newer Diarchy")
	default:
		fill, foreign = func() error { return s.build(ctx, format.Create) }, r
	}
	return s.replace(ctx, append([]byte{}, mark...), fill, func(g *guard.Guard) (bool, error) {
		changed, err := migrate(g, foreign)
		if err == nil {
			_, err = io.Copy(io.Discard, r) // only its end tells that a snapshot is whole
		}
		return changed || foreign != nil, err
	})
}

// A sticky reader repeats its error, so that an author who ignores it cannot hide it.
type sticky struct {
	r   io.Reader
	err error
}

func (s *sticky) Read(p []byte) (n int, _ error) {
	if s.err == nil {
		n, s.err = s.r.Read(p)
	}
	return n, s.err
}

func copyTo(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return cmp.Or(err, f.Close())
}

// build writes incoming.db without a journal, since it is thrown away after any error.
func (s *Store) build(ctx context.Context, write func(*conn.Conn) error) error {
	c, err := s.dir.Open(incoming, conn.Options{CacheBytes: loadCacheBytes})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := cmp.Or(c.Interrupt(ctx), c.Script("pragma journal_mode = off; pragma synchronous = off")); err != nil {
		return err
	}
	return write(c)
}

func (s *Store) replace(ctx context.Context, mark []byte, fill func() error, migrate func(*guard.Guard) (bool, error)) error {
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.closed { // or the directory may be the next machine's
			s.removeOthers()
		}
	}()
	if err := fill(); err != nil {
		return err
	}
	if err := s.migrate(ctx, mark, migrate); err != nil {
		return err
	}
	if s.durable {
		if err := syncFile(s.dir.Path(incoming)); err != nil {
			return err
		}
	}
	return s.adopt()
}

func (s *Store) migrate(ctx context.Context, mark []byte, migrate func(*guard.Guard) (bool, error)) error {
	g, err := guard.Open(s.dir, incoming, guard.Migrate, s.reverse)
	if err != nil {
		return err
	}
	defer g.Close()
	if err := cmp.Or(g.Interrupt(ctx), g.Script("pragma synchronous = off; pragma journal_mode = delete"), g.Begin()); err != nil {
		return err
	}
	changed, err := migrate(g)
	if err == nil && changed {
		err = format.Settle(g.Conn, nil)
	}
	if err != nil {
		return err
	}
	if err := commit(g.Conn, mark); err != nil {
		return err
	}
	return g.Script("pragma journal_mode = wal")
}

// adopt makes incoming.db the state.
func (s *Store) adopt() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return conn.ErrClosed
	}
	if err := os.Rename(s.dir.Path(incoming), s.dir.Path(fileOf(s.number+1))); err != nil {
		return err
	}
	if s.durable {
		if err := durable.SyncDir(s.dir.Path("")); err != nil {
			return err
		}
	}
	s.number++
	s.closeCurrent()
	return s.openNewest()
}

// closeCurrent is called with mu held.
func (s *Store) closeCurrent() {
	if s.current != nil {
		s.current.checkpoints.stop()
		s.current.writer.Close()
	}
	for _, reader := range s.idle {
		reader.Close()
	}
	s.idle = nil
}

// syncFile may open and close a file that SQLite uses, because the driver's locks belong to their descriptors.
func syncFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return cmp.Or(f.Sync(), f.Close())
}
