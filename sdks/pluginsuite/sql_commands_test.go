//go:build unix

package pluginsuite

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func failsAsAWhole(t *testing.T, path probeProgram) {
	p := path.start(t, all{`create table child (id references t);
		create trigger no_13 before insert on t when new.v = 13 begin select raise(fail, 'not; 13'); end`})
	c := p.opened.Capabilities
	if said := p.opened.Process.Interpreter; !c.SQL || !c.Waiting || !c.Durable || !c.Ticks || !regexp.MustCompile(`, SQLite 3\.\d+\.\d+$`).MatchString(said) {
		t.Errorf("it runs on %q, with %+v", said, c)
	}
	p.run("later", "insert into t values (1, 'one')", do{"timer": "old", "after": 1000, "then": all{}}, do{"wait": "q"})
	before, due := p.rows(), p.due
	half := all{
		"insert into t values (2, 'two')", do{"emit": "e"}, do{"answer": "q", "with": "a"},
		do{"cancel": "old"}, do{"timer": "new", "after": 1, "then": all{}},
	}
	for _, end := range []struct {
		action any
		want   string
	}{
		{do{"refuse": "no"}, "error: no"},
		{throw, thrown},
		{"selec 1", thrown},
		{"select * from missing", thrown},
		{"select zeroblob(17000000)", thrown},
		{do{"pop": "empty"}, thrown},
		{"insert into t values (3, 'one')", "error: UNIQUE constraint failed: t.v"},
		{"insert into t values (3, 'bad')", "error: CHECK constraint failed: v is not 'bad'"},
		{"insert or fail into t values (3, 'three'), (4, 'one')", "error: UNIQUE constraint failed: t.v"},
		{"insert into child values (9)", "error: FOREIGN KEY constraint failed"},
		{"insert into t values (3, 13)", "error: not; 13"},
	} {
		p.run(end.want, append(half, end.action)...)
		if same(t, toJSON(end.action), p.rows(), before); p.due != due {
			t.Errorf("after %v the next timer is at %d", end.action, p.due)
		}
	}
	if one, other := p.run(thrown, throw), p.run(thrown, throw); one != other || matches(one, "…thrown…") {
		t.Errorf("the senders get %q and %q", one, other)
	}

	p.run("caught one two", "insert into t values (2, 'two')", do{"try": all{"insert into t values (3, 'one')"}}, "select v from t order by id")
	p.run("caught 1 3<kept:>",
		do{"nested": all{"insert into t values (3, 3)", do{"emit": "kept"}}},
		do{"try": all{do{"nested": all{"insert into t values (4, 4)", do{"emit": "undone"}, do{"answer": "q", "with": "a"}, throw}}}},
		do{"count": "q"}, "select max(id) from t")
	p.run("error: no", do{"nested": all{"delete from t"}}, do{"refuse": "no"})
	p.run("later", do{"nested": all{"insert into t values (4, 4)", do{"wait": "q"}}})

	// Cursors that are left open hold up neither a step's end, nor what later queries see.
	p.run("1 1", do{"first": "select id from t order by id"}, do{"first": "insert into t values (5, 5), (6, 6) returning 1"})
	p.run("error: no", do{"first": "insert into t values (7, 7), (8, 8) returning 1"}, do{"refuse": "no"})
	p.ask("1", do{"first": "select id from t order by id"})
	p.run("", "insert into t values (9, 9)")
	p.ask("1 2 3 4 5 6 9", "select id from t order by id")

	// While a change has rows left, SQLite calls a savepoint busy. That is no fault of this replica.
	unread := do{"first": "update t set v = -id returning 1"}
	p.run("1", do{"nested": all{unread}})
	p.run("…", unread, do{"nested": all{"select 1"}})
}

func refusesWhatWouldDiffer(t *testing.T, path probeProgram) {
	p := path.start(t, all{`create table counted (id integer primary key autoincrement);
		create table versions (v default (sqlite_version()));
		create view marks as select * from diarchy_host`})
	p.run("", "insert into counted default values")
	before := p.rows()
	for _, statement := range []string{
		"begin", "commit", " /* c */ END transaction", "; commit", "rollback", "savepoint s", "release step", "rollback to step",
		"insert or rollback into t values (1, 1)", "update OR /* c */\n ROLLBACK t set v = 2",
		"pragma foreign_keys = off", "pragma defer_foreign_keys = on", "pragma page_count", "select * from pragma_page_count", "select count(*) from pragma_database_list",
		"attach ':memory:' as other", "vacuum", "analyze", "explain select 1", "reindex",
		"create table more (a)", "create temp table more (a)", "create index more on t (v)", "drop table t", "alter table t add more",
		"select total_changes()", "select sqlite_version()", "select sqlite_source_id()", "insert into versions default values",
		"select rootpage from sqlite_schema", `select * from "sqlite_master"`, "update sqlite_sequence set seq = 9223372036854775807", "select rowid from sqlite_sequence",
		"select datetime('now', 'localtime')", "select date('2020-01-01', 'UTC')",
		"insert into t values (9223372036854775807, 2)", "update t set id = 9223372036854775807", "insert into counted values (9223372036854775807)",
		"delete from diarchy_timers", "insert into diarchy_calls values (1, 1, 'q')", "update diarchy_size set bytes = 0", "delete from diarchy_migrations",
		"select * from diarchy_host", "select * from marks", "delete from diarchy_host where 0",
	} {
		// The second time it may come from a cache.
		first := p.run("error: …not allowed…", "insert into t values (1, 1)", statement)
		p.run(first, "insert into t values (1, 1)", statement)
	}
	p.run("error: …", "select count(*) from dbstat") // not every SQLite has it
	same(t, "the state", p.rows(), before)

	p.run("caught or rollback|initially deferred 0 0 1 3",
		do{"try": all{"commit"}}, `select 'or rollback', "initially deferred" from (select 'initially deferred' as "initially deferred") -- or rollback`,
		"select count(*) from diarchy_timers", "select count(*) from diarchy_calls", "select seq from sqlite_sequence where name = 'counted'",
		"select sum(value) from json_each('[1,2]')")
	for _, action := range (all{"insert into t values (1, 1)", "pragma query_only = off", do{"timer": "k", "after": 1, "then": all{}}, do{"cancel": "k"}, "select * from diarchy_host"}) {
		p.ask("error: …", action)
	}
	p.ask("0", "select count(*) from t")
}

func takesTimeFromTheEntry(t *testing.T, path probeProgram) {
	p := path.start(t, all{"create table stamped (at default current_timestamp, day default (date()), luck default (random()))"})
	p.now += int64(123_999 * time.Microsecond)
	for _, pair := range [][2]string{
		{"current_timestamp, current_date, current_time", "2023-11-14 22:13:20|2023-11-14|22:13:20"},
		{"datetime(), date(), time(), unixepoch()", "2023-11-14 22:13:20|2023-11-14|22:13:20|1700000000"},
		{"strftime('%f'), strftime('%s', 'NOW', '+1 day'), date('n' || 'ow'), date(cast('now' as blob))", "20.123|1700086400|2023-11-14|2023-11-14"},
		{"cast(julianday('now') as integer), cast(julianday() as integer)", "2460263|2460263"},
		{"date('2000-01-31', '+1 day'), datetime(0, 'unixepoch'), date(null), date('nonsense'), strftime('now')", "2000-02-01|1970-01-01 00:00:00|||now"},
		{"typeof(random()), random() = random(), length(randomblob(5)), length(randomblob(-1))", "integer|0|5|1"},
	} {
		p.run(pair[1], "select "+pair[0])
		p.ask(pair[1], "select "+pair[0])
	}
	p.run("2023-11-14 22:13:20|2023-11-14", "insert into stamped default values returning at, day")

	draw := all{"insert into stamped default values returning luck", "select random(), hex(randomblob(8))"}
	first := p.run("…", draw...)
	if p.run("…", draw...) == first {
		t.Errorf("two entries draw %s", first)
	}
	p.kill()
	p.index -= 2
	p.run(first, draw...)
}

// hidesTheCutOfBatches gives the same entries to one probe in one batch, and to another in small ones, among kills and restores.
func hidesTheCutOfBatches(t *testing.T, path probeProgram) {
	migrations := all{`create table log (id integer primary key autoincrement, what);
		create table z (id references t on delete cascade); create table a (id references t on delete cascade);
		create trigger second after insert on t begin insert into z values (new.id); end;
		create trigger first after insert on t begin insert into a values (new.id); end;
		create trigger z_in after insert on z begin insert into log (what) values ('+z'); end;
		create trigger a_in after insert on a begin insert into log (what) values ('+a'); end;
		create trigger z_out after delete on z begin insert into log (what) values ('-z'); end;
		create trigger a_out after delete on a begin insert into log (what) values ('-a'); end`}
	whole, cut, r := path.start(t, migrations), path.start(t, migrations), rand.New(rand.NewPCG(7, 7))
	memory := "select last_insert_rowid(), changes()"
	choices := all{
		memory, memory, "insert into t (v) values (random())", "insert into t (v) values (random()) returning id", "replace into t values (3, 3)",
		"delete from t where id = (select max(id) from t)", "delete from log where id % 2 = 0", "insert into t (v) values ('bad')",
		"select group_concat(what, '') from (select what from log order by id desc limit 4)", "insert or rollback into t values (3, 3)",
		throw, do{"emit": "e"}, do{"wait": "q"}, do{"answer": "q", "with": "a"}, do{"try": all{"commit"}},
		do{"timer": "k", "after": 2, "then": all{memory, "insert into t (v) values (random())", do{"emit": "fired"}}},
		do{"timer": "bad", "after": 1, "then": all{"delete from t", throw}},
	}
	var entries []fsm.Entry
	for range 300 {
		whole.now, whole.quota = whole.now+r.Int64N(int64(20*time.Millisecond)), 4000
		entries = append(entries, whole.entry(choices[r.IntN(len(choices))], choices[r.IntN(len(choices))], choices[r.IntN(len(choices))]))
	}
	want, err := whole.batch(fsm.Batch{Entries: entries})
	check(t, err)
	for done, batch := 0, 0; done < len(entries); batch++ {
		part := entries[done:min(done+1+r.IntN(5), len(entries))]
		cut.now = part[len(part)-1].Time
		got, err := cut.batch(fsm.Batch{Entries: part})
		if check(t, err); !slices.Equal(got, want[done:done+len(part)]) {
			t.Fatalf("from entry %d on: %q, and in one batch %q", done+1, got, want[done:done+len(part)])
		}
		switch done += len(part); batch {
		case 20:
			cut.kill()
		case 40:
			check(t, cut.restore(cut.rows()))
		case 70:
			check(t, cut.restore(cut.pages()))
		}
	}
	same(t, "the states", cut.rows(), whole.rows())
	whole.quota, whole.now = 0, probeEpoch // no timer is due
	whole.run("900|1", "insert into t values (900, 900)", memory)
	whole.run("0|0", memory)
}

func firesTimers(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	fire := all{do{"emit": "fired"}}
	dueIn := func(want time.Duration) {
		t.Helper()
		if got := time.Duration(p.due - p.now); got != want {
			t.Errorf("the next timer is due in %v, and not in %v", got, want)
		}
	}
	p.run("1 0", do{"timer": "b", "after": 20, "then": fire}, do{"timer": "a", "after": 5, "then": fire}, do{"timer": "a", "after": 20, "then": fire},
		do{"timer": "c", "after": 10, "then": fire}, do{"timer": "d", "after": 1, "then": fire}, do{"cancel": "d"}, do{"cancel": "d"},
		do{"timer": "e", "after": 30, "then": all{"insert into t values (1, 1)", do{"emit": "fired"}}})
	dueIn(10 * time.Millisecond)
	p.kill()
	p.tick("<fired:c><fired:a><fired:b>", 20*time.Millisecond)
	p.now += int64(10 * time.Millisecond)
	p.run("error: no<fired:e>", do{"refuse": "no"}) // it does not undo the timer before it
	if p.ask("1", "select id from t"); p.due != 0 {
		t.Errorf("without timers, one is due at %d", p.due)
	}

	// This one fails until the row is gone, and holds up no other.
	p.run("", do{"timer": "bad", "after": 0, "then": all{do{"emit": "mended"}, "insert into t values (2, 1)"}}, do{"timer": "good", "after": 0, "then": fire})
	p.tick("<fired:good>", time.Millisecond)
	for failures := range 14 {
		wait := min(time.Second<<failures, time.Hour)
		dueIn(wait)
		p.ask(fmt.Sprint("bad|", failures+1), "select key, failures from diarchy_timers")
		p.tick("", wait)
	}
	p.run("", "delete from t")
	p.tick("<mended:bad>", time.Hour)
	p.run("", do{"timer": "thrower", "after": 0, "then": all{throw}}, do{"timer": "refuser", "after": 0, "then": all{do{"refuse": "no"}}})
	p.tick("", 1)
	p.ask("refuser|1 thrower|1", "select key, failures from diarchy_timers order by key")
}

func logsEachFailedNotice(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	p.run("", `insert into on_notice values ('["select no_such_column"]')`)
	p.tick("", 1, fsm.Notice{Kind: fsm.CallerEnded, Caller: 8}, fsm.Notice{Kind: fsm.CallerEnded, Caller: 9})
	second := regexp.MustCompile(`msg="[\d/: ]*the notice about caller 9 `)
	eventually.True(t, "each failure has its own record in the log", func() bool { return second.MatchString(readFile(t, p.logFile)) })
}

func keepsCalls(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	for _, caller := range []uint64{1, 1, 2, 2, 3, 3} {
		p.caller = caller
		p.run("later", do{"wait": "q"})
	}
	p.run("later<stays:>", "insert into t values (1, 1)", do{"emit": "stays"}, do{"wait": "other"})
	p.caller = 0
	p.run("error: …session…", "delete from t", do{"wait": "q"})
	p.run("2 4 1 1<call 1:yours>", do{"answer": "q", "with": "yours"}, do{"pop": "q"}, do{"count": "q"}, do{"count": "other"}, "select id from t")
	waiting := func(want ...uint64) {
		t.Helper()
		if p.kill(); !slices.Equal(p.opened.Waiting, want) {
			t.Errorf("after a restart %v wait, and not %v", p.opened.Waiting, want)
		}
	}
	waiting(2, 3, 4, 5, 6, 7)

	p.run("", `insert into on_notice values ('[{"emit":"withdrawn"}]')`)
	p.tick("<withdrawn:>", 1, fsm.Notice{Kind: fsm.CallGivenUp, Caller: 1, Call: 3}) // it is another's
	p.tick("<withdrawn:>", 1, fsm.Notice{Kind: fsm.CallGivenUp, Caller: 2, Call: 1<<64 - 1})
	p.tick("<withdrawn:>", 1, fsm.Notice{Kind: fsm.CallerEnded, Caller: 1}) // its call was popped
	p.tick("<withdrawn:3><withdrawn:5 6 7>", 1, fsm.Notice{Kind: fsm.CallGivenUp, Caller: 2, Call: 3}, fsm.Notice{Kind: fsm.CallerEnded, Caller: 3})
	p.ask("4|2|q", "select call, caller, queue from diarchy_calls")

	p.run("", `insert into on_notice values ('["delete from t", {"throw":"error"}]')`)
	p.tick("", 1, fsm.Notice{Kind: fsm.AllCallersEnded})
	if got := p.opened.NoticeFailure(); !matches(got, "caller 0: …thrown…") {
		t.Errorf("the notice's failure is %q", got)
	}
	p.tick("", 1)
	same(t, "the failure in the next batch", p.opened.NoticeFailure(), "")
	p.ask("1 0", "select id from t", do{"count": "q"})
	waiting()
}

func enforcesTheQuota(t *testing.T, path probeProgram) {
	p := path.start(t, all{`create table child (id references t on delete cascade, twice as (id * 2));
		insert into t values (1, 'seed')`})
	size := func(want int64) {
		t.Helper()
		if got := p.opened.Size(); got != want {
			t.Errorf("the size is %d, and not %d", got, want)
		}
	}
	size(16 + 8 + 4)
	for _, step := range []struct {
		action any
		size   int64
	}{
		{"insert into t values (2, 'é' || char(0) || 'x')", 28 + 28},
		{"update t set v = zeroblob(100) where id = 2", 28 + 124},
		{"replace into t values (2, null)", 28 + 32},
		{"insert into t values (2, 1.5) on conflict do update set v = ''", 28 + 24},
		{"insert into child values (2)", 28 + 24 + 24},
		{"delete from t where id = 2", 28},
		{do{"try": all{do{"nested": all{"insert into t values (2, 2)", throw}}}}, 28},
		{do{"timer": "key", "after": 1000, "then": all{}}, 28 + 16 + 3 + 8 + 2 + 8},
		{do{"cancel": "key"}, 28},
		{do{"wait": "q"}, 28 + 16 + 8 + 8 + 1},
		{do{"answer": "q", "with": ""}, 28},
		{"delete from t", 0},
	} {
		p.run("…", step.action)
		size(step.size)
	}

	p.quota = 100
	p.run("", "insert into t values (1, zeroblob(76))")
	over := "error: over the group's quota: the state would grow from 100 to …"
	p.run(over, "update t set v = zeroblob(77)", do{"emit": "e"})
	p.run(over+"changed…", do{"wait": "q"})
	p.run("", "insert into t values (2, zeroblob(500))", "delete from t where id = 2") // only its end counts
	p.quota = 10
	p.run("", "update t set v = zeroblob(50)") // it may shrink
	p.kill()
	size(74)
	check(t, p.restore(p.rows()))
	size(74)
}

func isLostByItsStack(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	if got, err := p.batch(fsm.Batch{Entries: []fsm.Entry{p.entry("insert into t values (1, 1)"), p.entry(do{"throw": "stack"})}}); !errors.Is(err, fsm.ErrLost) {
		t.Errorf("got %q, %v", got, err)
	}
	p.kill()
	p.ask("0", "select count(*) from t")
}

func reversesUnorderedQueries(t *testing.T, path probeProgram) {
	p := path.start(t, nil, "DIARCHY_VERIFY_REVERSE=1")
	p.run("3 2 1", "insert into t values (1, 1), (2, 2), (3, 3)", "select id from t")
	p.ask("3 2 1", "select id from t")
	p.run("later", do{"timer": "b", "after": 1, "then": all{do{"emit": "e"}}}, do{"timer": "a", "after": 1, "then": all{do{"emit": "e"}}}, do{"wait": "q"})
	p.run("later", do{"wait": "q"})
	if rows := p.rows(); !matches(rows, "…[1,1],\n[2,2],\n[3,3]\n…") {
		t.Errorf("the snapshot is\n%s", rows)
	}
	p.now += int64(time.Second)
	p.run("2<e:a><e:b>", do{"pop": "q"})
}
