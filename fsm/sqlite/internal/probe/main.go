// Probe is the machine on SQLite that does what a test sends. sdks/pluginsuite/sql_probe_test.go describes it.
package main

import (
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"runtime/debug"
	"strings"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite"
	"github.com/diarchy/diarchy/plugins/sdk"
)

type actions []json.RawMessage

// An action is one that is not SQL.
type action struct {
	First, Timer, Cancel, Wait, Count, Pop, Answer, With, Add, Emit, Refuse, Throw string

	Try, Nested, Then, Because actions
	Errno                      *syscall.Errno
	After, At                  int64
	Call, Caller               uint64
	Late, ID, Draw             bool
	Timers, From, Pause        int
	Again                      *int64
}

func main() {
	debug.SetMaxStack(16 << 20) // an overflow need not take a gigabyte
	c := sqlite.Config[actions, []byte]{
		Name: "probe", Version: "1", Migrations: migrations(), Notice: notice,
		Handle: func(tx *sqlite.Tx, all actions) ([]byte, error) { return run(tx, tx.Data) },
		Query:  func(tx *sqlite.Tx, all []byte) (any, error) { return run(tx, all) },
		Timer: func(tx *sqlite.Tx, t fsm.Timer[json.RawMessage]) error {
			_, err := run(tx, t.Value, t.Key)
			return err
		},
	}
	if version := os.Getenv("PROBE_VERSION"); version != "" {
		c.Version = version
	}
	if all := os.Getenv("PROBE_INVARIANT"); all != "" {
		c.Invariant = func(tx *sqlite.Tx, _ fsm.Step) error {
			_, err := run(tx, []byte(all))
			return err
		}
	}
	if os.Getenv("PROBE_IMPORTS") != "" {
		c.Import = func(tx *sqlite.Tx, _ string, snapshot io.Reader) error {
			all, err := io.ReadAll(snapshot)
			if err == nil {
				_, err = run(tx, all)
			}
			return err
		}
	}
	sdk.Serve(sqlite.New(c))
}

func migrations() (all []sqlite.Migration) {
	var steps actions
	if err := json.Unmarshal([]byte(os.Getenv("PROBE_MIGRATIONS")), &steps); err != nil {
		log.Fatal("PROBE_MIGRATIONS: ", err)
	}
	for _, step := range steps {
		var m sqlite.Migration
		if json.Unmarshal(step, &m.SQL) != nil {
			m.Func = func(tx *sqlite.Tx) error {
				_, err := run(tx, step)
				return err
			}
		}
		all = append(all, m)
	}
	return all
}

func notice(tx *sqlite.Tx, _ fsm.Notice, withdrawn []fsm.Call) error {
	var indexes []string
	for _, call := range withdrawn {
		indexes = append(indexes, fmt.Sprint(call.Index))
	}
	lists := &player{tx: tx}
	err := lists.query("select actions from on_notice order by rowid", false)
	for i := 0; err == nil && i < len(lists.said); i++ {
		_, err = run(tx, []byte(lists.said[i]), indexes...)
	}
	return err
}

func run(tx *sqlite.Tx, list []byte, said ...string) ([]byte, error) {
	var all actions
	if err := json.Unmarshal(list, &all); err != nil {
		return nil, err
	}
	p := &player{tx, said}
	err := p.play(all)
	return p.words(), err
}

type player struct {
	tx   *sqlite.Tx
	said []string
}

func (p *player) say(word any)  { p.said = append(p.said, fmt.Sprint(word)) }
func (p *player) words() []byte { return []byte(strings.Join(p.said, " ")) }

func (p *player) play(all actions) (err error) {
	for i := 0; err == nil && i < len(all); i++ {
		var statement string
		var a action
		if json.Unmarshal(all[i], &statement) == nil {
			err = p.query(statement, false)
		} else if err = json.Unmarshal(all[i], &a); err == nil {
			err = p.act(a)
		}
	}
	return err
}

func (p *player) query(statement string, onlyFirst bool) error {
	rows, err := p.tx.Query(statement)
	if err != nil {
		return err
	}
	columns, _ := rows.Columns()
	for rows.Next() {
		values, places, texts := make([]sql.NullString, len(columns)), []any{}, []string{}
		for i := range values {
			places = append(places, &values[i])
		}
		if err := rows.Scan(places...); err != nil {
			return err
		}
		for _, v := range values {
			texts = append(texts, v.String)
		}
		if p.say(strings.Join(texts, "|")); onlyFirst {
			break
		}
	}
	return rows.Err()
}

func (p *player) act(a action) error {
	switch tx := p.tx; {
	case a.First != "":
		return p.query(a.First, true)
	case a.ID:
		p.say(tx.NewID())
	case a.Draw:
		p.say(fmt.Sprint(uint64(tx.Random().Float64() * (1 << 53))))
	case a.Try != nil:
		p.try(a.Try)
	case a.Nested != nil:
		return p.nest(a.Nested)
	case a.Timer != "" && a.Late:
		tx.Timers().SetLate(a.Timer, tx.Time+a.After*int64(time.Millisecond), a.Then)
	case a.Timer != "" && a.At != 0:
		tx.Timers().Set(a.Timer, a.At*int64(time.Millisecond), a.Then)
	case a.Timer != "":
		tx.Timers().Set(a.Timer, tx.Time+a.After*int64(time.Millisecond), a.Then)
	case a.Timers != 0:
		for i := range a.Timers {
			tx.Timers().SetLate(fmt.Sprint(a.From+i), a.At*int64(time.Millisecond), a.Then)
		}
	case a.Again != nil:
		tx.Timers().Set(p.said[0], tx.Time+*a.Again*int64(time.Millisecond), []any{map[string]int64{"again": *a.Again}})
	case a.Pause != 0:
		time.Sleep(time.Duration(a.Pause) * time.Millisecond)
	case a.Cancel != "":
		p.say(map[bool]int{true: 1}[tx.Timers().Cancel(a.Cancel)])
	case a.Wait != "":
		return tx.Calls(a.Wait).Wait()
	case a.Count != "":
		p.say(tx.Calls(a.Count).Len())
	case a.Pop != "":
		p.say(p.pop(a.Pop))
	case a.Answer != "":
		tx.Answer(p.pop(a.Answer), []byte(a.With))
	case a.Add != "":
		tx.Calls(a.Add).Add(fsm.Call{Index: a.Call, Caller: a.Caller})
	case a.Emit != "":
		tx.Emit(a.Emit, p.words())
	case a.Errno != nil && *a.Errno == 0:
		panic(fmt.Errorf("no prices: %w", &fs.PathError{Op: "open", Err: fs.ErrNotExist})) // as an embed.FS says
	case a.Errno != nil:
		panic(fmt.Errorf("no prices: %w", &fs.PathError{Op: "open", Err: *a.Errno}))
	case a.Refuse != "":
		p.try(a.Because)
		return errors.New(a.Refuse)
	case a.Throw == "stack":
		return p.act(a)
	default:
		panic(fmt.Sprint("thrown in ", os.Getpid()))
	}
	return nil
}

func (p *player) try(all actions) {
	caught := true
	defer func() {
		if _ = recover(); caught {
			p.say("caught")
		}
	}()
	caught = p.play(all) != nil
}

func (p *player) nest(all actions) error {
	nested, err := p.tx.Begin()
	if err != nil {
		return err
	}
	defer nested.Rollback()
	if err = p.play(all); err == nil || errors.Is(err, fsm.ErrLater) {
		err = errors.Join(nested.Commit(), err)
	}
	return err
}

func (p *player) pop(queue string) uint64 {
	call, ok := p.tx.Calls(queue).Next()
	if !ok {
		panic("no call waits")
	}
	return call.Index
}
