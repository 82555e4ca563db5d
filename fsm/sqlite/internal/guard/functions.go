package guard

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// A Moment is the time and the chance of one entry or query. The timers and notices of an entry share it.
type Moment struct {
	Index uint64
	Time  int64
	// Seeded is the entry's generator, if the group has a seed. SQL then draws from it, as it does in Python and TypeScript.
	Seeded *fsm.Generator
	random *rand.ChaCha8
}

func (m *Moment) integer() int64 {
	if m.Seeded == nil {
		return int64(m.chance().Uint64())
	}
	return int64(m.Seeded.Random().Uint64() - 1<<63)
}

func (m *Moment) blob(size int) []byte {
	b := make([]byte, 0, size+7)
	if m.Seeded == nil {
		_, _ = m.chance().Read(b[:size]) // never fails
		return b[:size]
	}
	for len(b) < size {
		b = binary.LittleEndian.AppendUint64(b, m.Seeded.Random().Uint64())
	}
	return b[:size]
}

func (m *Moment) chance() *rand.ChaCha8 {
	if m.random == nil {
		seed := [32]byte{31: 1} // not the sequence of fsm.Entry.Rand
		binary.LittleEndian.PutUint64(seed[:], m.Index)
		binary.LittleEndian.PutUint64(seed[8:], uint64(m.Time))
		m.random = rand.NewChaCha8(seed)
	}
	return m.random
}

type function func(ctx sqlite3.Context, args []sqlite3.Value) error

// replaceFunctions declares none of them deterministic. So SQLite refuses them in indexes and generated columns,
// where a value 'now' would corrupt the file.
func (g *Guard) replaceFunctions(raw *sqlite3.Conn) error {
	all := map[string]function{
		"date": g.date("date", 0), "time": g.date("time", 0), "datetime": g.date("datetime", 0),
		"current_date": g.date("date", 0), "current_time": g.date("time", 0), "current_timestamp": g.date("datetime", 0),
		"julianday": g.date("julianday", 0), "unixepoch": g.date("unixepoch", 0),
		"strftime": g.date("strftime", 1), "timediff": g.date("timediff", 0, 1),
		"random": g.random, "randomblob": g.randomBlob,
	}
	for _, name := range []string{"total_changes", "sqlite_version", "sqlite_source_id", "sqlite_compileoption_get", "sqlite_compileoption_used"} {
		all[name] = func(sqlite3.Context, []sqlite3.Value) error {
			return Forbidden(name + "() is not allowed, because it differs between replicas")
		}
	}
	for name, f := range all {
		arity := -1
		if name == "randomblob" {
			arity = 1
		}
		err := raw.CreateFunction(name, arity, 0, func(ctx sqlite3.Context, args ...sqlite3.Value) {
			err := f(ctx, args)
			if forbidden, ok := err.(Forbidden); ok {
				g.forbidden = forbidden
			}
			ctx.ResultError(err)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *Guard) random(ctx sqlite3.Context, _ []sqlite3.Value) error {
	if g.moment == nil {
		return errNoMoment
	}
	ctx.ResultInt64(g.moment.integer())
	return nil
}

func (g *Guard) randomBlob(ctx sqlite3.Context, args []sqlite3.Value) error {
	size := max(args[0].Int64(), 1)
	switch {
	case g.moment == nil:
		return errNoMoment
	case size > conn.ValueBytesMax:
		return sqlite3.TOOBIG
	}
	ctx.ResultBlob(g.moment.blob(int(size)))
	return nil
}

// date returns one of SQLite's functions of dates, with the entry's time for 'now'. The arguments at the given
// places are times, and modifiers follow them.
func (g *Guard) date(name string, times ...int) function {
	return func(ctx sqlite3.Context, given []sqlite3.Value) error {
		args := make([]any, len(given))
		for i, v := range given {
			args[i] = valueOf(v)
		}
		if len(args) == times[0] {
			args = append(args, "now")
		}
		for i := range len(args) {
			switch word := keyword(args[i]); {
			case slices.Contains(times, i) && (word == "now" || word == "subsec" || word == "subsecond"):
				if g.moment == nil {
					return errNoMoment
				}
				args[i] = time.Unix(0, g.moment.Time).UTC().Format("2006-01-02 15:04:05.000")
				if word != "now" && name != "timediff" {
					args = append(args, word)
				}
			case i > times[len(times)-1] && (word == "localtime" || word == "utc"):
				return Forbidden("'" + word + "' is not allowed, because time zones differ between replicas: all times are in UTC")
			}
		}
		return g.callOriginal(ctx, name, args)
	}
}

// keyword returns an argument as SQLite compares it with its keywords.
func keyword(arg any) string {
	text, _ := arg.(string)
	if blob, ok := arg.([]byte); ok {
		text = string(blob)
	}
	text, _, _ = strings.Cut(text, "\x00")
	return strings.ToLower(text)
}

// prepareOriginal needs another connection, because a replaced function is out of reach.
func (g *Guard) prepareOriginal(name string, arity int) (s *sqlite3.Stmt, err error) {
	if g.original == nil {
		if g.original, err = sqlite3.Open(":memory:"); err != nil {
			return nil, err
		}
		g.calls = map[string]*sqlite3.Stmt{}
	}
	call := "select " + name + "(" + strings.TrimSuffix(strings.Repeat("?,", arity), ",") + ")"
	if s = g.calls[call]; s == nil {
		if s, _, err = g.original.Prepare(call); err == nil {
			g.calls[call] = s
		}
	}
	return s, err
}

func (g *Guard) callOriginal(ctx sqlite3.Context, name string, args []any) error {
	s, err := g.prepareOriginal(name, len(args))
	if err != nil {
		return err
	}
	defer s.Reset()
	for i, arg := range args {
		if err := conn.Bind(s, i+1, arg); err != nil {
			return err
		}
	}
	if !s.Step() {
		return s.Err()
	}
	switch s.ColumnType(0) {
	case sqlite3.INTEGER:
		ctx.ResultInt64(s.ColumnInt64(0))
	case sqlite3.FLOAT:
		ctx.ResultFloat(s.ColumnFloat(0))
	case sqlite3.TEXT:
		ctx.ResultText(s.ColumnText(0))
	}
	return nil
}

// valueOf copies a value out of SQLite.
func valueOf(v sqlite3.Value) any {
	switch v.Type() {
	case sqlite3.INTEGER:
		return v.Int64()
	case sqlite3.FLOAT:
		return v.Float()
	case sqlite3.TEXT:
		return v.Text()
	case sqlite3.BLOB:
		return v.Blob([]byte{}) // not nil, which is NULL
	}
	return nil
}
