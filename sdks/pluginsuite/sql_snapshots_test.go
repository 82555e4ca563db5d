//go:build unix

package pluginsuite

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

var writeGolden = flag.Bool("sql.golden", false, "write testdata/sql-snapshot.json anew, which only a new format may need")

// oddTables have the names and shapes that a snapshot could get wrong.
var oddTables = all{`
	create table "odd ""name"", é" ("a b", "select", "rowid", "_ROWID_");
	create table vals (v, r real, twice as (r * 2), kept as (r + 1) stored);
	create table keyed (a text collate nocase, b, primary key (b desc, a)) without rowid;
	create table no_alias (id integer primary key desc);
	create table counted (id integer primary key autoincrement, parent references t);
	create table also_counted (id integer primary key autoincrement);
	create table ignoring (v unique on conflict ignore);
	create table empty (v);
	create view viewed as select * from vals;
	create trigger copies after insert on vals begin insert into ignoring values (new.rowid); end;
	create index by_size on vals (length(v)) where r is null`,
	all{"insert into t values (5, 'by a function')"},
}

var oddRows = all{
	`insert into "odd ""name"", é" (oid, "a b", "rowid") values (70, 1, 2), (-3, 4, 5)`,
	`insert into vals (v) values (null), (0), (-9223372036854775807 - 1), (9223372036854775807), (9007199254740993), (1.0), (-0.0), (0.1 + 0.2),
		(1e21), (1.0 / 3), (9e999), (-9e999), (''), ('1'), ('é😀"\/' || char(0, 1, 10, 13, 127, 8232)), (']}'), ('{"blob":""}'),
		(cast(x'ff22005c0a' as text)), (cast(x'eda080' as text)), (x''), (x'00ff')`,
	"insert into vals (rowid, r) values (1000, 2)", "delete from vals where rowid = 2", "delete from ignoring where v > 1",
	"insert into keyed values ('B', 1), ('a', 1), ('c', 2)", "insert into no_alias values (8), (7)",
	"insert into counted values (3, 5), (40, 5)", "delete from counted where id = 40", "insert into also_counted values (1)",
	do{"timer": "é", "after": 1000, "then": all{do{"emit": "fired"}}}, do{"wait": "q"},
}

// parsed keeps integers and floats apart, but not two ways to write one float.
func parsed(t *testing.T, snapshot string) (tokens all) {
	d := json.NewDecoder(strings.NewReader(snapshot))
	d.UseNumber()
	for {
		token, err := d.Token()
		if err == io.EOF {
			return tokens
		}
		check(t, err)
		if n, ok := token.(json.Number); ok && strings.ContainsAny(string(n), ".e") {
			f, _ := n.Float64() // 9e999 is an error, and infinity
			token = fmt.Sprintf("float %b", f)
		}
		tokens = append(tokens, token)
	}
}

// restoresTheGoldenSnapshot shows that all languages write the same rows, and restore those of the others.
func restoresTheGoldenSnapshot(t *testing.T, path probeProgram) {
	const file = "testdata/sql-snapshot.json"
	p := path.start(t, oddTables)
	p.run("later", oddRows...)
	own, pages, size := p.rows(), p.pages(), p.opened.Size()
	if *writeGolden {
		check(t, os.WriteFile(file, []byte(own), 0o600))
	}
	golden := readFile(t, file)
	if !reflect.DeepEqual(parsed(t, own), parsed(t, golden)) || strings.Count(own, "\n") != strings.Count(golden, "\n") {
		same(t, "beside the golden snapshot", own, golden)
	}
	if !strings.HasPrefix(pages, "SQLite format 3\x00") {
		t.Errorf("the pages begin with %.20q", pages)
	}
	values := "select rowid, typeof(v), hex(v) from vals order by rowid"
	want := p.run("…", values)
	for name, snapshot := range map[string]string{"its own": own, "the golden one": golden, "pages": pages} {
		p.run("…", "delete from vals")
		check(t, p.restore(snapshot))
		if same(t, name, p.rows(), own); p.opened.Size() != size {
			t.Errorf("%s: the size is %d, and was %d", name, p.opened.Size(), size)
		}
		p.ask(want, values)
		p.now = probeEpoch + int64(time.Second)
		p.run("41 1001 1 1001<fired:é><call 1:a>", "insert into counted default values returning id", "insert into vals (v) values (1) returning rowid",
			"select v from ignoring order by v", do{"answer": "q", "with": "a"})
		p.run("error: FOREIGN KEY constraint failed", "insert into counted (parent) values (6)")
		p.run("error: CHECK …", "insert into t (v) values ('bad')")
	}
}

func capturesAtOnce(t *testing.T, path probeProgram) {
	var columns []string
	for i := range 1100 { // more than the depth of an expression
		columns = append(columns, fmt.Sprint("c", i))
	}
	p := path.start(t, all{"create table wide (" + strings.Join(columns, ",") + "); create table big (v)"})
	p.run("", "insert into wide (c1099) values (1)", numbers(20_000)+"insert into big select printf('%0500d', i) from n", "insert into big values (zeroblob(3000000))")
	before := p.rows()
	rows, pages, dropped := p.capture(t.Context()), p.capture(fsm.WithPages(t.Context())), p.capture(t.Context())
	dropped.Release()
	p.run("", "delete from big")
	check(t, p.restore(p.rows())) // their file is replaced meanwhile
	p.run("", "insert into big values (1)")
	same(t, "rows that were written late", p.write(rows), before)
	late := p.write(pages)
	p.kill()
	p.ask("1", "select v from big")
	check(t, p.restore(late))
	same(t, "pages that were written late", p.rows(), before)
	check(t, p.restore(before))
	same(t, "many rows", p.rows(), before)
}

func restoresWholeOrNotAtAll(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	p.run("", "insert into t values (1, 1)")
	rows, pages := p.rows(), p.pages()
	p.run("", "insert into t values (2, 2)")
	broken := iotest.ErrReader(errors.New("damaged"))
	for name, r := range map[string]io.Reader{
		"rows that are aborted":  io.MultiReader(strings.NewReader(rows), broken),
		"pages that are aborted": io.MultiReader(strings.NewReader(pages), broken),
		"rows without their end": strings.NewReader(strings.TrimSuffix(rows, "}}\n")),
	} {
		if p.restoreFrom(r) == nil {
			t.Errorf("%s are restored", name)
		}
		p.kill()
		if p.ask("1 2", "select id from t order by id"); string(p.opened.Host) != "3" {
			t.Errorf("%s: the mark is %q", name, p.opened.Host)
		}
	}
	p.run("", "insert into t values (3, 3)") // this is in a WAL, which the new file must not meet
	check(t, p.restore(rows))
	p.kill()
	if p.ask("1", "select id from t"); string(p.opened.Host) != "restored" {
		t.Errorf("the mark is %q", p.opened.Host)
	}
}

func migrates(t *testing.T, path probeProgram) {
	first := "create table child (id references t on delete cascade, note text)"
	old := path.start(t, all{first})
	old.run("later", "insert into t values (1, 'a')", "insert into child values (1, 'n')", do{"timer": "k", "after": 1, "then": all{do{"emit": "fired"}}}, do{"wait": "q"})
	rows, pages := old.rows(), old.pages()

	// The table is built anew, which foreign keys would answer by deleting the children.
	steps := all{
		"\n" + strings.ReplaceAll(first, " ", "\t\n "),
		`create table t2 (id integer primary key, v, more text); insert into t2 select id, v, 'x;y' from t order by id; -- a comment;
		 drop table t; alter table t2 rename to t; alter table child add n integer not null default 7 check (n > 0)`,
		all{"update child set note = note || '!'", "create index by_note on child (note)"},
	}
	next := path.start(t, steps)
	next.ask("4", "select count(*) from diarchy_migrations")
	var states []string
	for _, snapshot := range []string{rows, pages} {
		check(t, next.restore(snapshot))
		states = append(states, next.rows())
		if got, want := next.opened.Size(), old.opened.Size()+3+8+1; got != want {
			t.Errorf("the size is %d, and not %d", got, want)
		}
	}
	same(t, "from pages and from rows", states[1], states[0])
	check(t, next.restore(states[0])) // no step runs twice
	next.kill()
	next.now += int64(time.Second)
	next.run("1|a|x;y 1|n!|7 1 0<fired:k>", "select * from t", "select * from child", do{"count": "q"}, "delete from t", "select count(*) from child")

	failsWith(t, old.restore(states[0]), "migration 3 is missing")
	_ = old.Close()
	failsWith(t, path.prepare(t, old.dir, steps).open(), "upgrade")
	check(t, old.open())
	same(t, "the old version's file", old.rows(), rows)

	for want, steps := range map[string]all{
		"migration 2 has changed…It is now: …; create table more (v)": {first + "; create table more (v)"},
		"migration 3 has failed…UNIQUE":                               {first, "insert into t values (2, 'a')"},
		"foreign key of child":                                        {first, "delete from t"},
		"migration 3 has failed…not allowed":                          {first, "update t set v = datetime('now')"},
	} {
		failsWith(t, path.start(t, steps).restore(pages), want)
	}
}

func refusesMigrations(t *testing.T, path probeProgram) {
	for step, want := range map[string]string{
		"create table u (v unique on conflict rollback)":                                 "not allowed",
		"create trigger u before insert on t begin select raise ( rollback , 'no'); end": "not allowed",
		"create table u (v references t deferrable initially deferred)":                  "not allowed",
		"create table u (v); commit":                                                     "not allowed",
		"create table temp.u (v)":                                                        "not allowed",
		"create virtual table u using fts5 (v)":                                          "not allowed",
		"insert into t (v) values (random())":                                            "not allowed",
		"insert into t values (9223372036854775807, 1)":                                  "not allowed",
		"create trigger u after insert on diarchy_calls begin select 1; end":             "not allowed",
		"create table u (call references diarchy_calls)":                                 "not allowed",
		"create table u (v references typo)":                                             "foreign key of u…typo, which does not exist",
		"create table u (v references T); alter table t rename to old; drop table old":   "foreign key of u…old, which does not exist",
		"PRAGMA foreign_keys=OFF":                                                        "not needed",
		"create table u (rowid, _rowid_, oid)":                                           "rename one",
		"create index u on t (date(v))":                                                  "non-deterministic", // v could be 'now'
	} {
		t.Run(step, func(t *testing.T) { failsWith(t, path.prepare(t, t.TempDir(), all{step}).open(), want) })
	}
}

func importsAState(t *testing.T, path probeProgram) {
	state := toJSON(all{
		"insert into later values (1)", "insert into t values (1, 1)", do{"add": "q", "call": 7, "caller": 3},
		do{"timer": "k", "at": probeEpoch/1e6 + 1000, "then": all{do{"emit": "fired"}}},
	})
	steps := all{"create table later (id references t)"}
	failsWith(t, path.start(t, steps).restore(state), "in memory")

	p := path.start(t, steps, "PROBE_IMPORTS=1")
	check(t, p.restore(state))
	if p.kill(); !slices.Equal(p.opened.Waiting, []uint64{7}) || p.opened.Size() < 24+32+33 {
		t.Errorf("%v wait, and the size is %d", p.opened.Waiting, p.opened.Size())
	}
	p.tick("<fired:k>", time.Second)
	p.ask("1", "select id from later")
	failsWith(t, p.restore(`["insert into later values (1)"]`), "foreign key")
}

func selects(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	p.run("", "insert into t values (1, 'é'), (2, x'00'), (3, 9007199254740993), (4, cast(x'ff' as text)), (5, 0.5)")
	before := p.rows()
	ask := func(ctx context.Context, text string, rowsMax, bytesMax int) string {
		s, err := p.opened.Select(ctx, fsm.Statement{Text: text, RowsMax: rowsMax, BytesMax: bytesMax})
		if err != nil {
			return "error: " + err.Error()
		}
		return fmt.Sprintf("%s %s %v", s.Columns, s.Rows, s.More)
	}
	for _, c := range []struct {
		text              string
		rowsMax, bytesMax int
		want              string
	}{
		{"select v as value from t order by id;", 5, 1000, `[value] [["é"] [{"blob":"AA=="}] [9007199254740993] [{"text":"/w=="}] [0.5]] false`},
		{"select id from t order by id", 2, 1000, "[id] [[1] [2]] true"},
		{"select id from t order by id", 9, 10, "[id] [[1] [2] [3]] true"},
		{"select id, id from t where 0", 9, 10, "[id id] [] false"},
		{numbers(1<<60) + "select i from n", 1, 1000, "[i] [[1]] true"},
		{"select name from sqlite_schema where name = 't'", 9, 1000, `[name] [["t"]] false`},
		{"select value from json_each('[1]')", 9, 1000, "[value] [[1]] false"},
		{"select length(randomblob(900000000))", 9, 1000, "error: …too big…"},
		{"select nonsense", 9, 1000, "error: …nonsense…"},
	} {
		if got := ask(t.Context(), c.text, c.rowsMax, c.bytesMax); !matches(got, c.want) {
			t.Errorf("%s\n got: %s\nwant: %s", c.text, got, c.want)
		}
	}
	for _, text := range []string{
		"", "delete from t", "delete from t returning id", "select 1; delete from t", "create temp table u (v)", "commit",
		"attach ':memory:' as other", "vacuum into '" + p.dir + "/copy'", "pragma wal_checkpoint", "pragma hard_heap_limit = 1",
		"select fts3_tokenizer('simple')", "select data from sqlite_dbpage", // an address, and deleted rows
	} {
		if got := ask(t.Context(), text, 9, 1000); !matches(got, "error: …") {
			t.Errorf("%q gives %s", text, got)
		}
	}
	same(t, "the state", p.rows(), before)

	// Each needs 200 MB before SQLite measures a value.
	for _, text := range []string{
		"select max(" + strings.Repeat("printf('%.*c', 2000000 + id, 'x'), ", 99) + "'') = '' from t",
		numbers(100) + "select length(json_group_array(printf('%.*c', 2000000 + i, 'x'))) from n",
	} {
		if got := ask(t.Context(), text, 9, 1000); !matches(got, "error: …shorter values") {
			t.Errorf("%.60s gives %s", text, got)
		}
	}

	// A node sends three at once.
	answers := make(chan string)
	for range 3 {
		go func() { answers <- ask(t.Context(), numbers(300_000)+"select count(*) as n from n", 9, 1000) }()
	}
	for range 3 {
		if got := <-answers; got != "[n] [[300000]] false" {
			t.Errorf("one of three gives %s", got)
		}
	}

	// A library may limit how many run at once, so each must really end.
	for range 6 {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		ended := make(chan string)
		go func() { ended <- ask(ctx, numbers(1<<60)+"select count(*) from n, t", 9, 1000) }()
		for got := ""; got == ""; {
			select {
			case got = <-ended:
			default:
				p.run("", "update t set v = random() where id = 1")
			}
		}
		cancel()
	}
	eventually.True(t, "a SELECT is answered", func() bool { return ask(t.Context(), "select 1 as i", 9, 1000) == "[i] [[1]] false" })
}
