package sqlite_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite"
)

const endless = "with recursive n(i) as (select 1 union all select i + 1 from n) select count(*) from n"

// greedy needs more memory than a connection has.
var greedy = "select " + strings.Repeat("hex(zeroblob(8000000 + random() % 2)), ", 40) + "1"

func TestFaultsAreNotTheCommands(t *testing.T) {
	for name, c := range map[string]struct {
		want fsm.CrashCause
		work func(*sqlite.Tx) (any, error)
	}{
		"it ignores a lack of memory": {fsm.ByMemory, func(tx *sqlite.Tx) (any, error) {
			_, _ = tx.Exec(greedy)
			return "fine", nil
		}},
		"it returns an error of the system": {fsm.ByDisk, func(*sqlite.Tx) (any, error) { return os.ReadFile(t.TempDir() + "/x") }},
		"it says that the machine is lost":  {0, func(*sqlite.Tx) (any, error) { panic(fsm.ErrLost) }},
	} {
		dir := t.TempDir()
		p := newPuppet(t, dir)
		r, err := p.apply(func(tx *sqlite.Tx) (any, error) {
			_, _ = tx.Exec("insert into t (id) values (1)")
			return c.work(tx)
		})
		if crash, ok := errors.AsType[*fsm.Crash](err); !ok || crash.Cause != c.want || crash.Command != 1 {
			t.Errorf("%s: got %+v, %#v", name, r, err)
		}
		check(t, p.Close())
		newPuppet(t, dir).ask("0", "select count(*) from t")
	}
}

// SQLite's own stack is small. What a client's value or a schema can nest must not overflow it on every replica.
func TestDeepNestingIsNoFault(t *testing.T) {
	p := newPuppet(t, "")
	for _, depth := range []int{30, 99, 195, 499, 990, 5000} {
		nested := func(before, middle, after string) string {
			return strings.Repeat(before, depth) + middle + strings.Repeat(after, depth)
		}
		statements := [][]any{
			{"select ? like ?", nested("a", "", ""), nested("%a", "", "")},
			{"select ? glob ?", nested("a", "", ""), nested("*a", "", "")},
			{"select 'a' regexp ?", nested("(", "a", ")")},
			{"select id from t where " + nested("v = 1 or ", "0", "")},
			{"select " + nested("id + ", "1", "") + " from t"},
			{"select " + nested("abs(", "id", ")") + " from t"},
			{"select " + nested("(select ", "1", ")")},
			{nested("select 1 union all ", "select 1", "")},
		}
		for _, call := range []string{"json(?)", "json(jsonb(?))", "json_patch(?1, ?1)", "count(*) from json_tree(?)"} {
			statements = append(statements, []any{"select " + call, nested(`{"a":`, "1", "}")}, []any{"select " + call, nested("[", "1", "]")})
		}
		for _, s := range statements {
			if _, err := p.apply(exec(s[0].(string), s[1:]...)); err != nil {
				t.Errorf("%.40s at depth %d: %v", s[0], depth, err)
				p = newPuppet(t, "")
			}
		}
	}
}

func TestSelectCannotHarmTheMachine(t *testing.T) {
	p := newPuppet(t, "")
	for _, text := range []string{"select " + strings.Repeat("hex(zeroblob(2000000 + random() % 2)), ", 40) + "1", "select json_set('{}', '$" + strings.Repeat(".a", 9000) + "', 1)"} {
		if found, err := p.opened.Select(t.Context(), fsm.Statement{Text: text, RowsMax: 1, BytesMax: 100}); err == nil {
			t.Errorf("%.30s gives %+v", text, found)
		}
	}
	p.run("null", exec("insert into t (id) values (1)"))
}

// Inside a node no process is killed, so Close must free the directory for the next machine.
func TestCloseEndsWhatHangs(t *testing.T) {
	for name, hang := range map[string]func(tx *sqlite.Tx, closed chan struct{}){
		"in SQL": func(tx *sqlite.Tx, _ chan struct{}) { _, _ = tx.Exec(endless) },
		"in Go":  func(_ *sqlite.Tx, closed chan struct{}) { <-closed },
	} {
		dir := t.TempDir()
		p, begun, closed := newPuppet(t, dir), make(chan struct{}), make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := p.apply(func(tx *sqlite.Tx) (any, error) {
				_, err := tx.Exec("insert into t (id) values (1)")
				close(begun)
				hang(tx, closed)
				return nil, err
			}); err == nil {
				t.Errorf("%s: the command has succeeded", name)
			}
		})
		wg.Go(func() { _, _ = p.Query(context.Background(), fsm.Query{Data: []byte(endless)}) })
		<-begun
		check(t, p.Close())
		next := newPuppet(t, dir)
		next.run("null", exec("insert into t (id) values (1)"))
		close(closed)
		wg.Wait()
	}
}

func TestAQueryEndsWithItsContext(t *testing.T) {
	p := newPuppet(t, "")
	for range 6 { // more than may run at once
		ctx, cancel := context.WithCancel(t.Context())
		go cancel()
		if _, err := p.Query(ctx, fsm.Query{Data: []byte(endless)}); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	}
	p.ask("1", "select 1")
}

func TestTemporaryFilesAreInTheDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a b?#%")
	check(t, os.Mkdir(dir, 0o700))
	p := newPuppet(t, dir)
	temps := func() int {
		entries, err := os.ReadDir(dir)
		check(t, err)
		return strings.Count(fmt.Sprint(entries), "sqlite-temp-")
	}
	p.run("true", func(tx *sqlite.Tx) (any, error) {
		rows, err := tx.Query("select randomblob(100000) from generate_series(1, 200) order by 1")
		return err == nil && rows.Next() && temps() > 0, err
	})
	if n := temps(); n != 0 {
		t.Errorf("%d are left", n)
	}
}

// The WAL starts anew only at a moment in which no query uses it.
func TestTheWALStaysShortAmongQueries_long(t *testing.T) {
	dir := t.TempDir()
	p := newPuppet(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for range 3 {
		wg.Go(func() {
			for ctx.Err() == nil {
				p.ask("2000", "select count(*) + 0 * (select count(*) from t) from generate_series(1, 2000)")
			}
		})
	}
	const written = 300 << 20
	for range written / 100_000 {
		p.run("null", exec("replace into t (id, at) values (1, randomblob(100000))"))
	}
	wal, err := os.Stat(filepath.Join(dir, "state-1.db-wal"))
	if check(t, err); wal.Size() > written*2/3 {
		t.Errorf("the WAL has %d MB", wal.Size()>>20)
	}
}

func snapshotOf(t testing.TB, m fsm.Machine) []byte {
	s, err := m.Snapshot(context.Background())
	check(t, err)
	defer s.Release()
	var b bytes.Buffer
	_, err = s.WriteTo(&b)
	check(t, err)
	return b.Bytes()
}

// FuzzRestore: whatever is accepted can be written and restored again.
func FuzzRestore(f *testing.F) {
	p := newPuppet(f, "")
	p.run("null", exec(`insert into t values (1, 'a"\', 0.5), (2, x'00', null), (3, cast(x'ff' as text), 9e999)`))
	whole := string(snapshotOf(f, p))
	f.Add(whole)
	for _, row := range []string{"", "[", "[1,", `[1,"`, `[1,"\`, `[1,{"blob":"`, `[1,{"blob":"!"},1]`, "[1,2]", "[1,2,3,4]", "[1,,]", "[1,1e,1]", "[1,99999999999999999999,1]"} {
		f.Add(strings.Replace(whole, `[2,{"blob":"AA=="},null]`, row, 1))
	}
	f.Fuzz(func(t *testing.T, snapshot string) {
		p := newPuppet(t, "")
		if err := p.Restore(t.Context(), fsm.SnapshotInfo{}, strings.NewReader(snapshot)); err != nil {
			if strings.Contains(err.Error(), "crashed") {
				t.Error(err)
			}
			return
		}
		first := snapshotOf(t, p)
		check(t, p.Restore(t.Context(), fsm.SnapshotInfo{}, bytes.NewReader(first)))
		if second := snapshotOf(t, p); !bytes.Equal(first, second) {
			t.Errorf("first %s, then %s", first, second)
		}
	})
}
