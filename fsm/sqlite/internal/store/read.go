package store

import (
	"cmp"
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/format"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
)

// queriesMax is how many queries run at once. Each has a connection, with a cache.
const queriesMax = 4

// Query lends f a connection that only reads, and that keeps seeing one batch. The end of ctx interrupts it.
func (s *Store) Query(ctx context.Context, f func(*guard.Guard) error) error {
	if g := s.heir.writer; g != nil { // for the invariant; no query comes before the takeover has ended
		return f(g)
	}
	if err := s.wal.Wait(ctx); err != nil {
		return err
	}
	select {
	case s.queries <- struct{}{}:
		defer func() { <-s.queries }()
	case <-ctx.Done():
		return ctx.Err()
	}
	g, number, err := s.takeReader()
	if err != nil {
		return err
	}
	if err = cmp.Or(g.Interrupt(ctx), g.Begin()); err == nil {
		err = f(g)
	}
	if fault := cmp.Or(g.Interrupt(context.Background()), g.Commit()); fault != nil {
		g.Close()
		return cmp.Or(ctx.Err(), fault)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if number == s.number {
		s.idle = append(s.idle, g)
	} else {
		g.Close()
	}
	return err
}

func (s *Store) takeReader() (g *guard.Guard, number int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := len(s.idle) - 1; last >= 0 {
		g, s.idle = s.idle[last], s.idle[:last]
	} else {
		g, err = guard.Open(s.dir, fileOf(s.number), guard.Read, s.reverse)
	}
	return g, s.number, err
}

// capture returns a connection without rules, which keeps seeing the batch that is the last one now.
func (s *Store) capture(o conn.Options) (*conn.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o.ReadOnly = true
	c, err := s.dir.Open(fileOf(s.number), o)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(c.Begin(), c.Exec("select 1 from diarchy_size")); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (s *Store) read(o conn.Options, f func(*conn.Conn) error) error {
	c, err := s.capture(o)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

// Snapshot captures the state, to be written as rows or as a plain SQLite file.
func (s *Store) Snapshot(pages bool) (fsm.Snapshot, error) {
	c, err := s.capture(conn.Options{})
	if err != nil {
		return nil, err
	}
	return &snapshot{s.dir, c, pages}, nil
}

type snapshot struct {
	dir   *conn.Dir
	c     *conn.Conn
	pages bool
}

func (s *snapshot) Release() { s.c.Close() }

func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	counted := &counter{w: w}
	if s.pages {
		err := s.writePages(counted)
		return counted.n, err
	}
	err := format.Dump(s.c, counted)
	return counted.n, err
}

// writePages goes through a copy: the newest pages are in the WAL, so only SQLite can put the file together.
func (s *snapshot) writePages(w io.Writer) error {
	f, err := os.CreateTemp(s.dir.Path(""), conn.TempPrefix)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	err = s.c.Do(func(raw *sqlite3.Conn) error {
		backup, err := raw.BackupInit("main", s.dir.URI(filepath.Base(f.Name()))+"&_pragma=journal_mode(off)&_pragma=synchronous(off)")
		if err != nil {
			return err
		}
		for done := false; !done && err == nil; {
			done, err = backup.Step(1024) // between steps it can be interrupted
		}
		return cmp.Or(err, backup.Close())
	})
	if err != nil {
		return err
	}
	s.c.Close() // the WAL may start anew
	const versionsAt = 18
	if _, err := f.WriteAt([]byte{1, 1}, versionsAt); err != nil { // those of a file without a WAL
		return err
	}
	_, err = io.Copy(w, f)
	return err
}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
