package fsm

import (
	"context"
	"encoding/json"
)

// A Select runs an operator's statement on a machine with Capabilities.SQL. It may be called whenever
// Query may. It must change nothing, hold up no command, and return soon after ctx has ended. An error says
// why the statement was refused or has failed. The machine is not lost by it.
type Select func(ctx context.Context, s Statement) (Selection, error)

// A Statement is one statement of SQL that only reads.
type Statement struct {
	Text string
	// RowsMax limits the number of rows, and BytesMax their bytes together. Both are positive.
	RowsMax, BytesMax int
	// ScratchFile is set only by a tool that has no SQLite, and never by a node. It is the absolute path of a database
	// that is no state. The machine opens it for writing, on a plain connection without its rules, runs the statements of
	// ScratchScript and then Text, and closes it. A machine that ignores both fields cannot import a SQLite file.
	ScratchFile, ScratchScript string
}

// A Selection is the answer to a [Statement].
type Selection struct {
	Columns []string `json:"columns"`
	// Rows are JSON arrays with one value for each column. A blob is {"blob":"BASE64"}, and text that is not
	// UTF-8 is {"text":"BASE64"}.
	Rows []json.RawMessage `json:"rows"`
	// More says that a limit has cut rows off.
	More bool `json:"more"`
}

// Interpreted is for machines whose results depend on the version of a library, such as SQLite. A plugin
// appends Interpreter to Go's version, for Process.Interpreter. It is called after Open.
type Interpreted interface {
	// Interpreter returns a name and a version, such as "SQLite 3.40.1".
	Interpreter() string
}

type pagesKey struct{}

// WantsPages reports whether a call of Snapshot asks for a plain SQLite file instead of the rows. That is much
// quicker to write and to restore, but equal states need not give equal bytes. So the host never stores it as
// a snapshot, and never compares it. A machine without Capabilities.SQL ignores the wish.
func WantsPages(ctx context.Context) bool { return ctx.Value(pagesKey{}) != nil }

// WithPages is for hosts. It adds the wish for pages to the context of Snapshot.
func WithPages(ctx context.Context) context.Context {
	return context.WithValue(ctx, pagesKey{}, pagesKey{})
}
