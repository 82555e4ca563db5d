package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/format"
)

// Together these keep an operator from exhausting the plugin's memory.
const (
	selectsMax          = 4
	selectMemoryBytes   = 20<<20 + conn.StackBytes
	selectValueBytesMax = 4 << 20
)

var errNotSelect = errors.New("expected one SELECT: only reading is allowed")

// Select implements [fsm.Select].
func (s *Store) Select(ctx context.Context, statement fsm.Statement) (found fsm.Selection, err error) {
	if statement.ScratchFile != "" {
		return s.selectInScratch(ctx, statement)
	}
	if err := s.wal.Wait(ctx); err != nil {
		return found, err
	}
	select {
	case s.selects <- struct{}{}:
		defer func() { <-s.selects }()
	default:
		return found, fmt.Errorf("%d other SELECTs are running on this replica: try again", selectsMax)
	}
	err = s.read(conn.Options{MemoryBytes: selectMemoryBytes}, func(c *conn.Conn) error {
		return cmp.Or(c.Interrupt(ctx), c.Do(func(raw *sqlite3.Conn) (err error) {
			found, err = runSelect(raw, statement)
			return err
		}))
	})
	fault, _ := errors.AsType[*conn.Fault](err)
	switch {
	case err == nil:
		return found, nil
	case errors.Is(err, sqlite3.AUTH):
		err = fmt.Errorf("%w: only reading is allowed", err)
	case errors.Is(err, sqlite3.TOOBIG), fault != nil && fault.Cause == fsm.ByMemory:
		err = errors.New("a value or a row is too big: select fewer columns, or shorter values")
	}
	return fsm.Selection{}, cmp.Or(ctx.Err(), err)
}

func runSelect(raw *sqlite3.Conn, statement fsm.Statement) (fsm.Selection, error) {
	raw.Limit(sqlite3.LIMIT_LENGTH, selectValueBytesMax)
	if err := raw.SetAuthorizer(onlyReading); err != nil {
		return fsm.Selection{}, err
	}
	return selectRows(raw, statement)
}

// selectRows leaves its statements to the connection's Close.
func selectRows(raw *sqlite3.Conn, statement fsm.Statement) (found fsm.Selection, err error) {
	s, rest, err := raw.Prepare(statement.Text)
	if err != nil {
		return found, err
	}
	if second, _, err := raw.Prepare(rest); s == nil || s.ColumnCount() == 0 || second != nil || err != nil {
		return found, errNotSelect
	}
	for i := range s.ColumnCount() {
		found.Columns = append(found.Columns, strings.ToValidUTF8(s.ColumnName(i), "\uFFFD"))
	}
	for room := statement.BytesMax; s.Step(); {
		if found.More = len(found.Rows) == statement.RowsMax || leastBytes(s) > room; found.More {
			break
		}
		row := format.AppendRow(nil, s)
		if found.More = len(row) > room; found.More {
			break
		}
		found.Rows, room = append(found.Rows, row), room-len(row)
	}
	return found, s.Err()
}

// leastBytes measures a row without copying it.
func leastBytes(s *sqlite3.Stmt) (n int) {
	for i := range s.ColumnCount() {
		if kind := s.ColumnType(i); kind == sqlite3.TEXT || kind == sqlite3.BLOB {
			n += len(s.ColumnRawBlob(i))
		}
	}
	return n
}

func onlyReading(action sqlite3.AuthorizerActionCode, name, _, _, _ string) sqlite3.AuthorizerReturnCode {
	switch action {
	case sqlite3.AUTH_SELECT, sqlite3.AUTH_READ, sqlite3.AUTH_FUNCTION, sqlite3.AUTH_RECURSIVE:
		return sqlite3.AUTH_OK
	case sqlite3.AUTH_PRAGMA:
		switch strings.ToLower(name) {
		case "table_list", "table_info", "table_xinfo", "index_list", "index_info", "index_xinfo", "foreign_key_list":
			return sqlite3.AUTH_OK
		}
	}
	return sqlite3.AUTH_DENY
}
