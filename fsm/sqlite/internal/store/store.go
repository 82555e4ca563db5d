// Package store keeps a machine's files, and the connections to them.
//
// The state is state-N.db with the highest N. A new state is built as incoming.db, and gets the next number when it
// is whole and synced. So it never meets another state's WAL, and a snapshot or SELECT that is under way reads its
// old file to the end.
//
// Read store.go first, then replace.go. read.go and select.go are for those who read beside the commands, and
// checkpoints.go keeps the WAL short. takeover.go passes the file to another version.
package store

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/format"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
	"github.com/diarchy/diarchy/internal/machine/walgate"
)

const incoming = "incoming.db"

var ours = regexp.MustCompile(`^(?:state-(\d{1,9})|incoming)\.db(-wal|-shm|-journal)?$`)

// A Store has one writer at a time, who alone calls Writer, Commit, Mark, Create and Restore. The other methods
// may be called at any time.
type Store struct {
	dir     *conn.Dir
	durable bool // otherwise the directory is temporary, and nothing is synced
	reverse bool

	queries, selects chan struct{} // a token for each that runs
	wal              *walgate.Gate

	mu      sync.Mutex // held while the file changes, so that nobody opens one that is being removed
	closed  bool
	number  int
	current *database      // nil until the first state; the writer reads it without mu
	idle    []*guard.Guard // readers of the current file

	heir heir // the writer's
}

// A database is one state-N.db that is open.
type database struct {
	writer      *guard.Guard
	checkpoints *checkpoints
}

// Open opens the state in a directory, if it has one. For "" it makes a temporary directory.
func Open(path string, reverse bool) (_ *Store, err error) {
	s := &Store{durable: path != "", reverse: reverse, queries: make(chan struct{}, queriesMax), selects: make(chan struct{}, selectsMax)}
	if !s.durable {
		if path, err = os.MkdirTemp("", "diarchy-sql-"); err != nil {
			return nil, err
		}
	}
	if path, err = filepath.Abs(path); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	s.dir, s.wal = conn.NewDir(path), walgate.New(path)
	s.number = newest(entries)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), conn.TempPrefix) {
			_ = os.Remove(s.dir.Path(e.Name()))
		}
	}
	s.removeOthers()
	if s.number > 0 {
		if err := s.openNewest(); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

func fileOf(number int) string { return fmt.Sprintf("state-%d.db", number) }

func (s *Store) openNewest() error {
	writer, err := guard.Open(s.dir, fileOf(s.number), guard.Write, s.reverse)
	if err != nil {
		return err
	}
	if err := writer.Script(synchronous(s.durable)); err != nil {
		return err
	}
	if err := format.WatchSize(writer.Conn); err != nil {
		return err
	}
	checkpoints, err := startCheckpoints(s.dir, fileOf(s.number), writer.Conn, s.durable)
	if err == nil {
		s.current = &database{writer, checkpoints}
	}
	return err
}

// synchronous syncs checkpoints, but not each batch: the group's log is what is durable.
func synchronous(durable bool) string {
	if durable {
		return "pragma synchronous = normal"
	}
	return "pragma synchronous = off"
}

// removeOthers leaves what it cannot remove to the next time: Windows removes no file that is being read.
func (s *Store) removeOthers() {
	entries, _ := os.ReadDir(s.dir.Path(""))
	for _, e := range entries {
		if m := ours.FindStringSubmatch(e.Name()); m != nil && m[1] != strconv.Itoa(s.number) {
			_ = os.Remove(s.dir.Path(e.Name()))
		}
	}
}

// Writer returns the connection for commands, or nil if there is no state yet.
func (s *Store) Writer() *guard.Guard {
	if s.current == nil {
		return nil
	}
	return s.current.writer
}

// Mark returns the host's bytes of the last commit, or nil if there was none.
func (s *Store) Mark() (mark []byte, err error) {
	err = s.Writer().Each("select mark from diarchy_host where id = 0 and mark is not null", func(row *sqlite3.Stmt) {
		mark = row.ColumnBlob(0, []byte{})
	})
	return mark, err
}

// Commit ends the writer's transaction, with the host's bytes in it.
func (s *Store) Commit(mark []byte) error {
	if err := commit(s.Writer().Conn, append([]byte{}, mark...)); err != nil {
		return err
	}
	return s.current.checkpoints.afterCommit()
}

func commit(c *conn.Conn, mark []byte) error {
	if err := c.Exec("replace into diarchy_host values (0, ?)", mark); err != nil {
		return err
	}
	return c.Commit()
}

// Version returns SQLite's.
func (s *Store) Version() (version string, err error) {
	err = s.read(conn.Options{}, func(c *conn.Conn) error {
		return c.Each("select sqlite_version()", func(row *sqlite3.Stmt) { version = row.ColumnText(0) })
	})
	return version, err
}

// Close ends whatever is under way, and releases everything.
func (s *Store) Close() {
	s.dir.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.current != nil {
		s.current.checkpoints.stop()
	}
	if !s.durable {
		_ = os.RemoveAll(s.dir.Path(""))
	}
}
