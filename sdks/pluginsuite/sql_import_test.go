//go:build unix

package pluginsuite

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/app/sqlimport"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

const shopTables = `
create table guests (id integer primary key autoincrement, name text not null, joined text default 'never');
create table items (item text unique on conflict ignore, count integer check (count <> -1), data, twice as (count * 2));
create table orders (guest integer references guests, item text, cents integer, primary key (guest, item)) strict, without rowid;
create table log (id integer primary key autoincrement, what text);
create trigger logs after insert on items begin insert into log (what) values (new.item); end;
create view stock as select item from items;
create unique index names on guests (name);
insert into guests (name) values ('a seed')`

// inShell runs the lines in the sqlite3 shell.
func inShell(t testing.TB, path string, lines ...string) string {
	t.Helper()
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip(err)
	}
	shell := exec.CommandContext(t.Context(), "sqlite3", "-bail", path)
	shell.Stdin = strings.NewReader(strings.Join(lines, "\n"))
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

func madeInShell(t testing.TB, lines ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "guest's file?.db")
	inShell(t, path, lines...)
	return path
}

func (p *probe) importFile(path string, drop ...string) (sqlimport.Report, error) {
	return sqlimport.Run(p.t.Context(), p.Machine, p.opened, sqlimport.Options{Source: path, Dir: p.t.TempDir(), Drop: drop, AcceptLoss: true})
}

func (p *probe) exportFile() string {
	path := filepath.Join(p.t.TempDir(), "out.db")
	check(p.t, os.WriteFile(path, []byte(p.pages()), 0o600))
	return path
}

func filesBeside(t *testing.T, path string) map[string]string {
	entries, err := os.ReadDir(filepath.Dir(path))
	check(t, err)
	files := map[string]string{}
	for _, e := range entries {
		files[e.Name()] = readFile(t, filepath.Join(filepath.Dir(path), e.Name()))
	}
	return files
}

func importsAFile(t *testing.T, path probeProgram) {
	source := madeInShell(t, ".dbconfig no_ckpt_on_close on", "pragma page_size = 512; pragma journal_mode = wal;",
		`create table Guests (NAME, id integer primary key autoincrement, note);
		insert into guests values ('ann', 3, 'x'), ('bob', 7, 'y'), ('gone', 40, 'z'); delete from guests where id = 40;
		create table items (data, count, item collate nocase, half as (count / 2));
		insert into items (rowid, item, count, data)
			values (-5, 'tea', 9223372036854775807, 0.1), (9, 'é' || char(0) || 'x', null, x'00ff'),
			(1000, cast(x'ff' as text), 'many', -9e999), (1001, '007', 2, '2');
		create table sales (who, what, price); insert into sales values (7, 'tea', '0250');
		create view orders as select who guest, what item, price cents from sales;
		create virtual table search using fts5(item);
		create view broken as select * from nowhere;
		create table diarchy_timers (key, at, value);`,
		fmt.Sprintf(`insert into diarchy_timers values ('soon', %d, '[{"emit":"fired"}]');`, probeEpoch+int64(time.Minute)),
		// As if the file's program had a collation of its own.
		`create index by_item on items (item collate nocase); pragma writable_schema = on;
		update sqlite_master set sql = replace(sql, 'nocase', 'localized') where tbl_name = 'items';`)
	before := filesBeside(t, source)
	if before[filepath.Base(source)+"-wal"] == "" {
		t.Fatal("the rows are not in a WAL")
	}
	link := filepath.Join(t.TempDir(), "link.db")
	check(t, os.Symlink(source, link))

	p := path.start(t, all{shopTables})
	report, err := p.importFile(link, "SALES", "search", "guests.note")
	check(t, err)
	if !maps.Equal(filesBeside(t, source), before) {
		t.Error("the source has changed")
	}
	if report.Rows != 7 || report.Tables != 3 || report.Timers != 1 {
		t.Errorf("the report is %+v", report)
	}
	same(t, "the warnings", strings.Join(report.Warnings, "\n"), `guests.joined: the file has no such column, so it gets its default
log: the file has no such table, so it stays as the migrations leave it
on_notice: the file has no such table, so it stays as the migrations leave it
t: the file has no such table, so it stays as the migrations leave it
items.count: values such as "many" are no numbers
orders.cents: text such as "0250" becomes a number, which is written in another way`)

	const rows = "select id, name from guests order by id; select rowid, hex(item), quote(count), quote(data) from items order by rowid;"
	same(t, "the rows that come out", inShell(t, p.exportFile(), rows), inShell(t, source, rows))
	p.ask("0 7|tea|250", "select count(*) from log", "select * from orders")
	p.run("41|never", "insert into guests (name) values ('cy') returning id, joined")
	p.run("rice", "insert into items (item) values ('rice')", "select what from log")
	p.run("error: …UNIQUE…", "insert into guests (name) values ('ann')")
	p.tick("<fired:soon>", time.Minute)
}

func warnsOfIDs(t *testing.T, path probeProgram) {
	source := madeInShell(t, `create table old (id integer primary key autoincrement, name);
		insert into old values (1, 'ann'), (9, 'gone'); delete from old where id = 9; create view guests as select * from old;
		create table log (id int, what); insert into log values (1, 'a'), (null, 'b');`)
	warnings := func() string {
		report, err := path.start(t, all{shopTables}).importFile(source, "old")
		check(t, err)
		return strings.Join(report.Warnings, "\n")
	}
	const counter, nulls = "guests: a view has no counter", "log.id: rows with NULL get new ids, 1 in all"
	if got := warnings(); !strings.Contains(got, counter) || !strings.Contains(got, nulls) {
		t.Errorf("the warnings are %q", got)
	}
	inShell(t, source, "insert into sqlite_sequence values ('guests', 9); delete from log where id is null;")
	if got := warnings(); strings.Contains(got, counter) || strings.Contains(got, "NULL") {
		t.Errorf("with the advice followed, the warnings are %q", got)
	}
}

func warnsOfEndlessTriggers(t *testing.T, path probeProgram) {
	source := madeInShell(t, "create table notes (id, body, updated_at); insert into notes values (7, x'0102', null);")
	for event, isEndless := range map[string]bool{
		"update on Notes":                           true,
		"update of body on notes":                   false,
		"update on notes when new.body <> old.body": false,
	} {
		p := path.start(t, all{`create table notes (id integer primary key, body blob check (length(body) > 1), updated_at text) strict;
			create trigger logs after insert on notes begin insert into t (v) values (new.id); end;
			create trigger stamp after ` + event + ` begin update notes set updated_at = current_timestamp where id = new.id; end`})
		report, err := p.importFile(source)
		check(t, err)
		if got := strings.Join(report.Warnings, " "); matches(got, "…notes: updates will fail…stamp…UPDATE OF…") != isEndless {
			t.Fatalf("after %s, the warnings are %q", event, got)
		}
		p.ask("7 0", "select id from notes", "select count(*) from t")
		if !isEndless {
			p.run("", "update notes set body = x'0304'")
			continue
		}
		p.run(thrown, "update notes set body = x'0304'") // a replay must give the result that earlier libraries gave
		eventually.True(t, "the log names UPDATE OF", func() bool { return strings.Contains(readFile(t, p.logFile), "UPDATE OF") })
	}
}

func refusesToChangeValues(t *testing.T, path probeProgram) {
	run := func(zip string) error {
		p := path.start(t, all{"create table places (zip integer)"})
		source := madeInShell(t, "create table t (id, v); create table places (zip text); insert into places values ('"+zip+"');")
		_, err := sqlimport.Run(t.Context(), p.Machine, p.opened, sqlimport.Options{Source: source, Dir: t.TempDir()})
		return err
	}
	check(t, run("10115"))
	if err := run("01067"); err == nil || !matches(err.Error(), `…places.zip: text such as "01067"…--i-accept-loss`) {
		t.Errorf("a zip code that would lose its zero: %v", err)
	}
}

func warnsOfValues(t *testing.T, path probeProgram) {
	p := path.start(t, all{"create table posts_content (price decimal(10, 2), paid boolean, day date, long real, whole real, fits real)"})
	report, err := p.importFile(madeInShell(t, `create table t (id, v);
		create table posts_content (price text, paid text, day text, long text, whole integer, fits text);
		insert into posts_content values ('1,234.50', 'TRUE', '2027-01-05', '9007199254740993', 9007199254740993, '0.1');
		create virtual table posts using fts5(day, content = posts_content);`), "posts")
	check(t, err)
	same(t, "the warnings", strings.Join(report.Warnings, "\n"),
		`on_notice: the file has no such table, so it stays as the migrations leave it
posts_content.price: values such as "1,234.50" are no numbers
posts_content.paid: values such as "TRUE" are no numbers
posts_content.long: integers such as "9007199254740993" are rounded
posts_content.whole: integers such as "9007199254740993" are rounded`)
	p.ask("1", "select count(*) from posts_content")
}

// The snapshot has the schema's order, the rowids, the counters, the timers, the calls, and the size that the library has counted.
func importsWhatCameOut(t *testing.T, path probeProgram) {
	p := path.start(t, all{shopTables})
	p.run("", numbers(50)+"insert into items (item, count, data) select 'é' || i, i, iif(i % 2, zeroblob(i), i / 3.0) from n",
		"delete from items where count % 3 = 0", "delete from log", "insert into orders values (1, 'tea', 5)",
		do{"timer": "a", "after": 5, "then": all{throw}}, do{"timer": "b", "after": 9000, "then": all{}, "late": true})
	p.tick("", time.Second)
	p.run("later", do{"wait": "q"})
	file := p.exportFile()

	twin := path.start(t, all{shopTables})
	_, err := twin.importFile(file)
	check(t, err)
	same(t, "the state", twin.rows(), p.rows())

	newer := path.start(t, all{shopTables, "update items set count = count * 100"})
	_, err = newer.importFile(file)
	failsWith(t, err, "another version of the machine, which differs in migration 3")
	_, err = newer.importFile(file, "diarchy_migrations")
	check(t, err)

	inShell(t, file, "update diarchy_timers set at = 1800000000 where key = 'b';")
	report, err := path.start(t, all{shopTables}).importFile(file)
	check(t, err)
	if warnings := strings.Join(report.Warnings, "\n"); !strings.Contains(warnings, "diarchy_timers.at: times in 1970, 1 in all") {
		t.Errorf("a time in seconds gives the warnings %q", warnings)
	}
}

func refusesFiles(t *testing.T, path probeProgram) {
	p := path.start(t, all{shopTables}, `PROBE_INVARIANT=["select iif(count(*), json('{'), 0) from t where v = 'odd'"]`)
	empty := p.rows()
	const items = "create table items (item, count); insert into items values "
	const guests = "create table guests (id, name); insert into guests values "
	for _, c := range [][2]string{
		{"create table item (a); create table items (item, price, twice); create table guests (id); create table log (x as (1), y);",
			"item: the machine has no such table\n  guests.name: the file has no such column, and it is NOT NULL…" +
				"items.price: the machine has no such column\n  items.twice: the machine computes…" +
				"log: the file has none…--drop-field 'item'"},
		{"create view v as select 1;", "none of the machine's tables"},
		{items + "('a', 1), ('b', 1), ('c', -1); delete from items where rowid = 1;", "items: …CHECK constraint failed…where rowid = 3"},
		{items + "('a', 1), ('a', 2);", "UNIQUE constraint failed: items.item, in the row where rowid = 2"},
		{guests + "(1, 'a'), (2, null);", "NOT NULL constraint failed: guests.name, in the row where rowid = 2"},
		{guests + "(1, 'a'), (2, 'a');", "UNIQUE constraint failed: guests.name"},
		{guests + "('x', 'a');", "guests.id is an integer primary key"},
		{guests + "(9223372036000000001, 'a');", `"guests" has counted beyond`},
		{"create table orders (guest, item, cents); insert into orders values (1, 'a', 'much');",
			`INTEGER column orders.cents…such as "much"`},
		{"create table orders (guest, item); insert into orders values (1, 'a'), (2, 'a');",
			"of orders refers to a row that guests lacks: 1 in all"},
		{"create table orders (guest, item); insert into orders values (2, 'a'), (2, 'a'), (1, 'a'), (1, 'b');", // it is sorted at first
			"UNIQUE constraint failed: orders.guest, orders.item, in the row where rowid = 2"},
		{"create table t (id, v); insert into t values (9223372036854775807, 1);", "the largest rowid"},
		{items + "(zeroblob(17 << 20), 1);", "too big"},
		{"create table diarchy_timers (key, at, value); insert into diarchy_timers values ('k', '2030-01-01', '1');", `the timer "k" needs`},
		{"create table diarchy_timers (key, at, value); insert into diarchy_timers values ('k', 1, '{id: 7');", `the timer "k" needs`},
		{"pragma encoding = 'UTF-16le';" + items + "('a', 1);", "UTF-16"},
	} {
		_, err := p.importFile(madeInShell(t, c[0]))
		failsWith(t, err, c[1])
	}

	file := madeInShell(t, "pragma page_size = 4096; create table items (item);",
		numbers(2000)+"insert into items select 'item ' || i from n;")
	whole := readFile(t, file)
	const lastPage = 4096
	hidesRows := []byte(whole) // its count of cells is lower, so a scan would only miss some
	hidesRows[len(whole)-lastPage+3], hidesRows[len(whole)-lastPage+4] = 0, 1
	for _, c := range [][2]string{
		{"", "not a SQLite database"},
		{"item,count\ntea,3\n", "not a SQLite database"},
		{whole[:len(whole)-100], "cut short"},
		{whole[:len(whole)-lastPage], "malformed"},
		{string(hidesRows), "the file is damaged"},
	} {
		check(t, os.WriteFile(file, []byte(c[0]), 0o600))
		_, err := p.importFile(file)
		failsWith(t, err, c[1])
	}
	inShell(t, file, "alter table items rename to old; create view items as select * from old;")
	_, err := p.importFile(file, "old")
	failsWith(t, err, "the table old: the file is damaged")
	inShell(t, file, `drop view items; create virtual table items using fts5(item); drop table items_content;
		alter table old rename to items_content; alter table items_content rename item to c0; alter table items_content add id;`)
	if _, err = p.importFile(file); err == nil || !strings.Contains(err.Error(), "no such module") { // not every SQLite has FTS
		failsWith(t, err, "the table items_content: the file is damaged")
	}
	same(t, "the state after the refusals", p.rows(), empty)

	_, err = p.importFile(madeInShell(t, "create table t (id, v); insert into t values (1, 'odd');"))
	failsWith(t, err, "invariant does not hold")
}
