// Package guard is the connection that an author gets. It refuses what would differ between replicas, and gives
// SQL the entry's time and chance. Read guard.go first; rules.go and functions.go say what is refused and
// replaced, and driver.go and rows.go are the door for database/sql.
package guard

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

const (
	cacheBytes = 16 << 20 // of pages, for a connection that writes
	// At most so many statements of at most this length stay prepared.
	preparedMax      = 256
	preparedBytesMax = 16 << 10
)

// A Guard lends its connection to the author's code for one step at a time, from Enter to Leave. The methods
// of the embedded Conn are for the library's own statements, to which no rule applies.
type Guard struct {
	*conn.Conn
	// Outputs are those of the present result. A nested transaction rolls them back with its rows.
	Outputs []fsm.Output

	access Access
	door   *sql.Conn
	ctx    context.Context // ends when the door is replaced

	// The rest is used only within Do.
	moment    *Moment
	written   written
	step      uint64 // counts up in Leave, which ends the step's prepared statements
	authors   bool   // the statement that runs is the author's
	forbidden error  // why the authorizer or a function has just failed: SQLite keeps only a code
	prepared  map[string]*statement
	cursors   map[*rows]bool
	nested    []*savepoint
	shutDoor  func()
	original  *sqlite3.Conn            // for the functions of dates; opened when it is needed
	calls     map[string]*sqlite3.Stmt // its statements
}

// Open opens a file. With reverse, unordered queries run backwards, which shows who depends on their order.
func Open(dir *conn.Dir, name string, access Access, reverse bool) (*Guard, error) {
	o := conn.Options{CacheBytes: cacheBytes}
	if access == Read {
		o = conn.Options{ReadOnly: true}
	}
	c, err := dir.Open(name, o)
	if err != nil {
		return nil, err
	}
	g := &Guard{Conn: c, access: access, prepared: map[string]*statement{}, cursors: map[*rows]bool{}, shutDoor: func() {}}
	err = c.Do(func(raw *sqlite3.Conn) error {
		c.AfterClose(func() {
			g.shutDoor()
			conn.Release(g.original)
		})
		if err := g.replaceFunctions(raw); err != nil {
			return err
		}
		// Without recursive triggers, the rows that REPLACE deletes would still count in the size.
		settings := fmt.Sprintf("pragma reverse_unordered_selects = %t; pragma foreign_keys = %t; pragma recursive_triggers = on", reverse, access == Write)
		if err := raw.Exec(settings); err != nil {
			return err
		}
		if err := raw.SetAuthorizer(g.authorize); err != nil {
			return err
		}
		return g.replaceDoor()
	})
	if err != nil {
		c.Close()
		return nil, err
	}
	return g, nil
}

// replaceDoor makes database/sql forget the rows and transactions that an author has left open.
func (g *Guard) replaceDoor() (err error) {
	g.shutDoor()
	ctx, cancel := context.WithCancel(context.Background())
	db := sql.OpenDB(connector{g, ctx})
	g.ctx, g.shutDoor = ctx, func() {
		cancel()
		_ = db.Close()
	}
	g.door, err = db.Conn(context.Background())
	return err
}

// Enter begins a step. Without a moment, time and chance are refused.
func (g *Guard) Enter(m *Moment) (*sql.Conn, error) {
	var changes int64
	err := g.Do(func(raw *sqlite3.Conn) error {
		g.moment, changes = m, raw.Changes()
		raw.SetLastInsertRowID(0)
		return nil
	})
	if err == nil && changes != 0 { // a connection remembers nothing that a restart would lose
		err = g.Exec("delete from diarchy_host where 0")
	}
	return g.door, err
}

// Leave ends a step: it closes the rows and rolls back the nested transactions that are still open. It returns
// a fault of the connection even if the author has ignored it.
func (g *Guard) Leave() error {
	return g.Do(func(raw *sqlite3.Conn) error {
		g.step++
		if len(g.cursors) == 0 && len(g.nested) == 0 {
			return nil
		}
		for r := range g.cursors {
			if err := r.finish(); err != nil {
				return err
			}
		}
		if len(g.nested) > 0 {
			if err := g.nested[0].end(raw, false); err != nil {
				return err
			}
		}
		return g.replaceDoor()
	})
}

// Nest begins a nested transaction, which is a savepoint.
func (g *Guard) Nest() (*sql.Tx, error) { return g.door.BeginTx(g.ctx, nil) }

// CanWrite returns why the step may change nothing, or nil.
func (g *Guard) CanWrite() error {
	if g.access == Read {
		return errReadOnly
	}
	return nil
}

// asAuthor is Do under the rules.
func (g *Guard) asAuthor(f func(*sqlite3.Conn) error) error {
	var forbidden error
	err := g.Do(func(raw *sqlite3.Conn) error {
		g.authors, g.forbidden = true, nil
		err := f(raw)
		g.authors, forbidden = false, g.forbidden
		return err
	})
	if _, isMistake := errors.AsType[*conn.Error](err); isMistake && forbidden != nil {
		return forbidden
	}
	return err
}

func (g *Guard) authorize(action sqlite3.AuthorizerActionCode, name, detail, database, trigger string) sqlite3.AuthorizerReturnCode {
	if !g.authors {
		return sqlite3.AUTH_OK
	}
	err := checkAction(g.access, action, strings.ToLower(name), strings.ToLower(detail), database, strings.ToLower(trigger))
	if err == nil {
		if g.access == Migrate {
			g.written.note(action, name, detail)
		}
		return sqlite3.AUTH_OK
	}
	if g.forbidden == nil {
		g.forbidden = err
	}
	return sqlite3.AUTH_DENY
}

// A statement is one of the author's that has passed the rules.
type statement struct {
	*sqlite3.Stmt
	text    string
	keep    bool // it is the whole text, and short
	columns []string
	isTime  []bool // for each column
}

// take returns the first statement of a text, or nil if it has none, and the rest unless that is blank. The
// statement is the caller's until giveBack.
func (g *Guard) take(raw *sqlite3.Conn, text string) (_ *statement, rest string, _ error) {
	if s := g.prepared[text]; s != nil {
		delete(g.prepared, text)
		return s, "", nil
	}
	if strings.ContainsRune(text, 0) {
		return nil, "", errors.New("a statement must not contain NUL: pass such a value as an argument")
	}
	// Only SQLite knows where a statement ends. Preparing has no effect, since the authorizer denies pragmas.
	s, rest, err := raw.Prepare(text)
	if forbidden := checkText(g.access, text[:len(text)-len(rest)]); forbidden != nil {
		if errors.Is(err, sqlite3.ERROR) || errors.Is(err, sqlite3.AUTH) || err == nil {
			err = cmp.Or(s.Close(), forbidden) // a fault comes first
		}
		return nil, "", err
	}
	if s == nil {
		return nil, "", err
	}
	g.written.endStatement(text[:len(text)-len(rest)])
	if word, _ := cutWord(rest); word == "" {
		rest = ""
	}
	keep := rest == "" && len(text) <= preparedBytesMax && g.access != Migrate // there the columns can change
	return &statement{Stmt: s, text: text, keep: keep}, rest, nil
}

// giveBack takes a statement that is reset.
func (g *Guard) giveBack(s *statement) error {
	if !s.keep || g.prepared[s.text] != nil {
		return s.Close()
	}
	if len(g.prepared) == preparedMax {
		for text, victim := range g.prepared {
			delete(g.prepared, text)
			if err := victim.Close(); err != nil {
				return err
			}
			break
		}
	}
	g.prepared[s.text] = s
	return s.ClearBindings()
}
