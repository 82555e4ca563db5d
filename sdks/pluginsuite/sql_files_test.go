//go:build unix

package pluginsuite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func (p *probe) findings() string {
	p.t.Helper()
	found, err := p.opened.CheckFile(p.t.Context())
	check(p.t, err)
	return strings.Join(found, "\n")
}

// loadsWhatAFileHolds has rows that no INSERT into their tables would store. Some versions of SQLite refuse a step,
// or give its default the right type.
func loadsWhatAFileHolds(t *testing.T, path probeProgram) {
	const noJSON = "the generated column u.kind cannot be computed for a row: malformed JSON"
	const addKind, addFlag = "; alter table u add kind text as (json_extract(body, '$.kind'))", "; alter table u add flag text default false"
	// With equal columns and indexes, SQLite copies the rows as they are.
	copyTo := func(table string) string {
		return "; create table v " + table + "; insert into v select * from u; drop table u; alter table v rename to u"
	}
	long := "(a as (c0 = '1') stored, body /* " + strings.Repeat("A comment. ", 9000) + "*/"
	for i := range 200 {
		long += fmt.Sprintf(", c%d int default 1", i)
	}
	for name, c := range map[string]struct {
		table, steps string
		mayBeRefused bool
		findings     string
	}{
		"a generated column": {table: "(id integer primary key autoincrement, body text)", steps: addKind, findings: noJSON},
		"a default":          {table: "(body)", steps: addFlag + "; create index by_flag on u (flag)"},
		"the only column":    {table: "(body)", steps: addFlag + "; alter table u drop body"},
		"a text for a number": {
			table: "(body text) strict", steps: "; alter table u add n integer default 'x'",
			mayBeRefused: true, findings: "…",
		},
		"null for not null": {
			table: "(body)", steps: "; alter table u add n not null default (cast(null as text))",
			mayBeRefused: true, findings: "…",
		},
		"a default in strict": {
			table: "(body any, n real default 1) strict", steps: addFlag + "; alter table u add a any default '1'",
			mayBeRefused: true, findings: "…",
		},
		"columns on each other": {
			table:    "(body text primary key collate nocase, n default 1, unique (n, body)) without rowid",
			steps:    addKind + addFlag + "; alter table u add more as (flag || kind); alter table u add r real default 2",
			findings: noJSON,
		},
		"stored columns and keys": {
			table: `(a as (n = '1') stored, body text unique, -- a comment, with a comma
				b as ("twice" + 1) stored, twice as (n * 2), n int default 1 /* , */)`,
			steps:    addFlag + addKind + "; create index some on u (kind) where json_valid(body)",
			findings: noJSON,
		},
		"a long definition": {table: long + ")", steps: addFlag},
		"a copy with a key": {
			table: "(body)", steps: addFlag + "; create unique index k on u (body, flag)" +
				copyTo("(body, flag text default false, unique (body, flag) on conflict abort)"),
		},
		"a copy with a constraint on a later column": {
			table: "(body unique)", steps: addFlag + "; alter table u add n" +
				copyTo("(body unique, flag text default false, n, foreign key (n) references v (body))"),
		},
		"a copy with generated columns": {
			table: "(body, a as ('flag' || body) stored)", steps: addFlag + "; alter table u add b as (nullif(flag, flag))" +
				copyTo("(body, a as ('flag' || body) stored, flag text default false, b as (nullif(flag, flag)),"+
					"foreign key (b) references t (id))"),
		},
		"a check of a generated column": {
			table: "(body)", steps: addKind + "; alter table u add n check (n is null or (kind = 'a'))",
			mayBeRefused: true, findings: noJSON,
		},
	} {
		t.Run(name, func(t *testing.T) {
			steps := all{"create table u " + c.table + `; insert into u (body) values ('{"kind":"a"}'), ('')` + c.steps}
			source := path.prepare(t, t.TempDir(), steps)
			if err := source.open(); err != nil && c.mayBeRefused {
				failsWith(t, err, "migration 2 has failed")
				return
			} else {
				check(t, err)
			}
			loaded := path.start(t, steps)
			check(t, loaded.restore(source.rows()))
			same(t, "the loaded state", loaded.rows(), source.rows())
			loaded.kill()
			if got, want := loaded.findings(), source.findings(); got != want || !matches(got, c.findings) {
				t.Errorf("the loaded file has the findings %q, and its source %q; want %q", got, want, c.findings)
			}
			// The table has its own definition again, so commands do the same on both.
			for _, command := range []string{
				"select * from u where body <> ''", "select typeof(flag), count(*) from u where flag = 0 or flag = '0'",
				"select a, b from u", "insert into u (body) values ('bad')", `insert into u (body) values ('{"kind":"b"}')`,
				"update u set body = '1' where body = ''",
			} {
				loaded.run(source.run("…", command), command)
			}
			same(t, "after commands", loaded.rows(), source.rows())
		})
	}
}

// loadsASpoiltSnapshot has what a release has written on SQLite 3.40, and could not load again.
func loadsASpoiltSnapshot(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	snapshot := strings.NewReplacer(
		`"CREATE INDEX diarchy_calls_caller`, `"CREATE TABLE u (body text, n integer default 'x', flag text default false, `+
			`none text not null default (cast(null as text)), kind text as (json_extract(body, '$.kind'))) strict",`+
			"\n"+`"CREATE INDEX diarchy_calls_caller`,
		"]}\n}}\n", "]},\n"+`"u":{"columns":["rowid","body","n","flag","none"],"rows":[`+"\n"+`[1,"","x",0,null]`+"\n]}\n}}\n",
	).Replace(p.rows())
	check(t, p.restore(snapshot))
	same(t, "the loaded state", p.rows(), snapshot)
	p.run("x|integer|", "select n, typeof(flag), none from u")
	p.run("error: …", "insert into u values ('1', 'x', '', '')")
}

// loadsOddValuesUnderKeys has what a copied default leaves on any version of SQLite that gives it the wrong type.
func loadsOddValuesUnderKeys(t *testing.T, path probeProgram) {
	const table = `CREATE TABLE "u(" (/* , */ "a,""b" varchar(3, 4) not null default false collate -- ,
		nocase unique on conflict replace check ("a,""b" not null), [unique] real default (0) references "u(" ("a,""b"),
		'ä' text default ',' collate rtrim, d text default 1 unique, twice as (d = 1) stored, unique ([unique], ä), check ([unique] > 0))`
	p := path.start(t, nil)
	snapshot := strings.NewReplacer(
		`"CREATE INDEX diarchy_calls_caller`, strings.ReplaceAll(toJSON(table), `\u003e`, ">")+",\n"+`"CREATE INDEX diarchy_calls_caller`,
		"]}\n}}\n", "]},\n"+`"u(":{"columns":["rowid","a,\"b","unique","ä","d"],"rows":[`+"\n"+
			`[1,0,"x","y ","1"],`+"\n"+`[2,"B",2.0,"Z","2"],`+"\n"+`[3,"a",2.0,"z","3"]`+"\n]}\n}}\n",
	).Replace(p.rows())
	check(t, p.restore(snapshot))
	same(t, "the loaded state", p.rows(), snapshot)
	same(t, "the findings", p.findings(), "")
	p.run("2", `select rowid from "u(" where "a,""b" = 'b'`)
	p.run("1", `select twice from "u(" where rowid = 1`)
}

func loadsTheLongestRow(t *testing.T, path probeProgram) {
	addNote := "alter table u add note text default '" + strings.Repeat("x", 1000) + "'"
	p := path.start(t, all{"create table u (v); insert into u values (zeroblob(16777000)); " + addNote})
	check(t, p.restore(p.rows()))
	p.ask("16777000|1000", "select length(v), length(note) from u")
}

// writesEqualBytes lets one replica take all commands in a batch, and restores or kills another after each.
func writesEqualBytes(t *testing.T, path probeProgram) {
	straight, shaken := path.start(t, oddTables), path.start(t, oddTables)
	if !straight.opened.Capabilities.CanonicalSnapshots {
		t.Errorf("the capabilities are %+v", straight.opened.Capabilities)
	}
	late := func(key string, then ...any) do {
		return do{"timer": key, "after": 1, "late": true, "then": append(all{}, then...)}
	}
	commands := []all{oddRows, {late("undone"), throw}, {late("fails", throw), "insert into counted default values"}, {late("stays")}}
	for i, each := range commands {
		shaken.run("…", each...)
		if i%2 == 0 {
			check(t, shaken.restore(shaken.rows()))
		} else {
			shaken.kill()
		}
	}
	var batch fsm.Batch
	for _, each := range commands {
		batch.Entries = append(batch.Entries, straight.entry(each...))
	}
	straight.expect("…", batch, "all commands")
	same(t, "after the commands", shaken.rows(), straight.rows())
	straight.tick("…", time.Millisecond)
	shaken.tick("…", time.Millisecond)
	check(t, shaken.restore(shaken.rows()))
	same(t, "with a timer that has failed", shaken.rows(), straight.rows())
	if found := straight.findings() + shaken.findings(); found != "" {
		t.Errorf("sound files have the findings %q", found)
	}
}

// damage changes the page of the file that has the last occurrence of a text, and starts the probe again. A restore
// has left nothing in the WAL.
func (p *probe) damage(text string, change func(page []byte, at int)) {
	p.t.Helper()
	check(p.t, p.restore(p.rows()))
	check(p.t, p.Close())
	files, _ := filepath.Glob(filepath.Join(p.dir, "state-*.db"))
	file := []byte(readFile(p.t, files[0]))
	const pageBytes = 4096
	at := bytes.LastIndex(file, []byte(text))
	change(file[at-at%pageBytes:][:pageBytes], at%pageBytes)
	check(p.t, os.WriteFile(files[0], file, 0o600))
	check(p.t, p.open())
}

func findsDamage(t *testing.T, path probeProgram) {
	p := path.start(t, all{"create table u (v, at check (at < datetime('now', '+1 day')), note); create index by_v on u (v)"})
	p.run("", numbers(2000)+"insert into u select printf('key-%04d', i), datetime(), printf('note-%04d', i) from n")
	sound := p.rows()
	if found := p.findings(); found != "" {
		t.Errorf("a sound file has the findings %q", found)
	}

	p.damage("key-1999", func(page []byte, at int) { page[at] ^= 1 }) // an index is written after its table
	same(t, "a snapshot reads no index", p.rows(), sound)
	if found := p.findings(); !matches(found, "…missing from index by_v…") {
		t.Errorf("with a flipped bit in an index, the findings are %q", found)
	}

	p.damage("note-1000", func(page []byte, _ int) { clear(page) })
	if found := p.findings(); found == "" {
		t.Error("an empty page is not found")
	}
	const scan = "select count(note) from u"
	_, queried := p.Query(t.Context(), fsm.Query{Data: []byte(toJSON(all{scan}))})
	_, caught := p.Query(t.Context(), fsm.Query{Data: []byte(toJSON(all{do{"try": all{scan}}}))})
	_, selected := p.opened.Select(t.Context(), fsm.Statement{Text: scan, RowsMax: 1, BytesMax: 100})
	s := p.capture(t.Context())
	_, written := s.WriteTo(io.Discard)
	s.Release()
	calls := map[string]error{"a query": queried, "a query that catches": caught, "a SELECT": selected, "a snapshot": written}
	for call, err := range calls {
		if !errors.Is(err, fsm.ErrDamaged) || errors.Is(err, fsm.ErrLost) {
			t.Errorf("%s: %v", call, err)
		}
	}
	_, queried = p.Query(t.Context(), fsm.Query{Data: []byte(toJSON(all{"select nonsense"}))})
	_, selected = p.opened.Select(t.Context(), fsm.Statement{Text: "select nonsense", RowsMax: 1, BytesMax: 100})
	if slices.ContainsFunc([]error{queried, selected}, func(err error) bool { return err == nil || errors.Is(err, fsm.ErrDamaged) }) {
		t.Errorf("mistakes give %v and %v", queried, selected)
	}
	p.run("1", "insert into t values (1, 1) returning id")

	// The machine's own connection still has the first page in its cache.
	files, _ := filepath.Glob(filepath.Join(p.dir, "state-*.db"))
	file, err := os.OpenFile(files[0], os.O_WRONLY, 0)
	check(t, err)
	_, err = file.WriteAt(make([]byte, 4096), 0)
	check(t, errors.Join(err, file.Close()))
	if found := p.findings(); found == "" {
		t.Error("a file that cannot be opened has no finding")
	}
	if s, err = p.Snapshot(t.Context()); !errors.Is(err, fsm.ErrDamaged) {
		t.Errorf("its capture: %v, %v", s, err)
	}
}

// findsOnlyRealNulls has a table in which SQLite 3.40 finds a NULL for each row.
func findsOnlyRealNulls(t *testing.T, path probeProgram) {
	const blank = "/*none*/"
	p := path.start(t, all{`create table "a.b" (k text, "v""" real not null, at integer, primary key (k, at)) strict, without rowid;
		create table u (k, v ` + blank + `, at, primary key (k, at)) without rowid`})
	p.run("", numbers(50)+`insert into "a.b" select 'k', 2.5, i from n`, "insert into u values (1, 1, 1), (2, null, 2)")
	if found := p.findings(); found != "" {
		t.Errorf("a healthy file has the findings %q", found)
	}
	p.damage("CREATE TABLE u (", func(page []byte, at int) { copy(page[at+bytes.Index(page[at:], []byte(blank)):], "not null") })
	if found := p.findings(); !strings.Contains(found, "NULL value in u.v") || strings.Contains(found, "a.b") {
		t.Errorf("with a NULL in u.v, the findings are %q", found)
	}
}

// checksBesideCommands has a check that would take minutes: it computes a costly column for each row.
func checksBesideCommands(t *testing.T, path probeProgram) {
	costly := "instr(hex(zeroblob(5000 + v % 2)), hex(zeroblob(2500)) || '1')" + strings.Repeat(" + v", 150)
	fill := numbers(500_000) + "insert into u select i from n"
	p := path.start(t, all{"create table u (v); " + fill + "; alter table u add c integer as (" + costly + ")"})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		_, err := p.opened.CheckFile(ctx)
		ended <- err
	}()
	// The check keeps the WAL from starting anew, which shows that it is under way.
	for i := 0; p.walBytes() < 80<<20; i++ {
		p.run("", fmt.Sprintf("replace into on_notice (rowid, actions) values (1, printf('%%.*c', 4000000, '%d'))", i%10))
		if len(ended) > 0 {
			t.Fatalf("the check has ended: %v", <-ended)
		}
	}
	p.ask("1", "select count(*) from on_notice")
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("the canceled check: %v", err)
	}
	eventually.True(t, "the WAL starts anew", func() bool {
		p.run("", "update on_notice set actions = printf('%.*c', 4000000 + random() % 1000, 'x')")
		return p.walBytes() < 70<<20
	})
}
