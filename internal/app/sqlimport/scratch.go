package sqlimport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/fsm"
)

// These are far above what a schema needs.
const rowsMax, bytesMax = 100_000, 16 << 20

// The file is thrown away after any error. The foreign keys are checked when all tables are filled.
const settings = "pragma journal_mode = memory; pragma synchronous = off; pragma foreign_keys = off; pragma threads = 2;"

// A scratch runs statements with the machine's SQLite, each time on a new connection. "main" is the future state, and
// "source" the copy of the user's file.
type scratch struct {
	ctx          context.Context
	run          fsm.Select
	file, source string
}

// open finds out whether the machine lends its SQLite, and moves the source's WAL into its file.
func (s scratch) open() error {
	_, err := s.run(s.ctx, fsm.Statement{
		ScratchFile: s.file, ScratchScript: "create temp table lent (x)", Text: "select x from temp.lent", RowsMax: 1, BytesMax: 1,
	})
	if err != nil && strings.Contains(err.Error(), "no such table") {
		return errors.New("the program's library cannot import a file: build it with this release of Diarchy")
	} else if err != nil {
		return err
	}
	if err := s.exec("pragma source.journal_mode = delete"); err != nil {
		return fmt.Errorf("SQLite cannot read it: %w", err)
	}
	return nil
}

// aside can read the source while another connection writes the future state. Its own "main" stays empty.
func (s scratch) aside() scratch {
	s.file += ".aside"
	return s
}

func (s scratch) query(script, statement string) ([]json.RawMessage, error) {
	found, err := s.run(s.ctx, fsm.Statement{
		ScratchFile: s.file, ScratchScript: settings + "attach " + literal(s.source) + " as source;" + script,
		Text: statement, RowsMax: rowsMax, BytesMax: bytesMax,
	})
	if err == nil && found.More {
		err = fmt.Errorf("the answer to %.100q is too long", statement)
	}
	return found.Rows, err
}

func (s scratch) exec(script string) error {
	_, err := s.query(script, "select 1")
	return err
}

// each decodes each row into the pointers, and calls the function. NULL leaves a variable as it is.
func (s scratch) each(statement string, row func(), into ...any) error {
	rows, err := s.query("", statement)
	if err != nil {
		return err
	}
	for _, text := range rows {
		values := slices.Clone(into)
		if err := json.Unmarshal(text, &values); err != nil {
			return fmt.Errorf("read the row %.200s: %w", text, err)
		}
		row()
	}
	return nil
}

func (s scratch) one(statement string, into ...any) error {
	return s.each(statement, func() {}, into...)
}

// refuseAny returns an error if a statement has a row. The format gets its one value.
func (s scratch) refuseAny(statement, format string) error {
	rows, err := s.query("", statement+" limit 1")
	if err != nil || len(rows) == 0 {
		return err
	}
	return fmt.Errorf(format, strings.Trim(string(rows[0]), "[]"))
}

func quoted(name string) string  { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
