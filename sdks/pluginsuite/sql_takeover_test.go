//go:build unix

package pluginsuite

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

const heirloom = `create table child (id integer primary key, parent references t on delete cascade, note text, twice as (id * 2));
	create table "Odd name" (k text primary key, v) without rowid; create table empty (v); create table log (what);
	create trigger logs after update on "Odd name" begin insert into log values (new.v); end;
	create table touched (n, at); create table gone (n, at);
	create trigger "touch after all" before update of n on touched begin update touched set at = 'just now!' where rowid = old.rowid; end;
	create trigger after_all delete on GONE begin update gone set at = 'just now!' where rowid = old.rowid; end;
	create table staff (name text unique, id integer primary key, boss references STAFF (name) on delete set null);
	create table "seat plan" (place integer primary key, note); create view seats as select * from "seat plan";
	create trigger frees after delete on "seat plan" begin update seats set note = 'one has left'; end;
	create trigger notes instead of update on seats begin update [Seat Plan] set note = new.note; end;
	create table box (id integer primary key); create table thing (box references box on delete cascade);
	create trigger objects after delete on thing begin select raise(fail, 'not empty'); end`

func (p *probe) takeOver(step fsm.TakeOverStep, dir string) (migrated bool, err error) {
	return p.opened.TakeOver(p.t.Context(), fsm.TakeOverRequest{Step: step, Dir: dir, Host: []byte("taken over")})
}

func (p *probe) mustTakeOver(step fsm.TakeOverStep, dir string) (migrated bool) {
	p.t.Helper()
	migrated, err := p.takeOver(step, dir)
	check(p.t, err)
	return migrated
}

// changeHeirloom changes the tables in every way that a tally must follow.
func (p *probe) changeHeirloom() {
	p.t.Helper()
	id := p.index * 100
	p.run("", fmt.Sprintf("insert into t values (%d, 'v%[1]d'), (%[1]d + 1, null)", id),
		numbers(5)+fmt.Sprintf("insert into child (parent, note) select %d + i %% 2, printf('%%.*c', i, 'é') from n", id),
		fmt.Sprintf("delete from t where id = %d + 1", id), "update child set note = note || 'x' where id % 3 = 0",
		fmt.Sprintf(`replace into "Odd name" (k, v) values ('a', zeroblob(%d)), ('%[1]d', 1.5)`, p.index), `update "Odd name" set v = 'w' where v = 1.5`,
		"insert into touched (n) values (0)", "update touched set n = 1", "insert into gone (n) values (0)", "delete from gone",
		do{"timer": fmt.Sprint(id), "after": 1000, "then": all{do{"emit": "fired"}}})
	p.run("", "delete from staff", "insert into staff values ('the only boss', 1, null), ('ann', 2, 'the only boss')",
		"update or replace staff set id = 1, boss = null where id = 2",
		`delete from "seat plan"`, `insert into "seat plan" (place) values (1), (2)`,
		`update or replace "seat plan" set place = 1 where place = 2`)
	p.run("caught", "insert into box values (1)", "insert into thing values (1)", do{"try": all{"delete from box"}})
	p.run("error: undone", "delete from child", do{"refuse": "undone"})
}

// offerTo takes two probes to the point at which commands begin to wait.
func (p *probe) offerTo(next *probe) {
	p.t.Helper()
	p.changeHeirloom()
	p.mustTakeOver(fsm.OfferFiles, "")
	p.changeHeirloom()
	next.mustTakeOver(fsm.SurveyFiles, p.dir)
	p.changeHeirloom()
}

// inherit does what a node does after the commit of an upgrade.
func (p *probe) inherit(old *probe) {
	p.t.Helper()
	nobodys, own := filepath.Join(p.t.TempDir(), "nobodys"), filepath.Join(p.t.TempDir(), "own")
	check(p.t, os.Rename(old.dir, nobodys))
	p.mustTakeOver(fsm.CommitTakeOver, "")
	check(p.t, os.Rename(nobodys, own))
	p.mustTakeOver(fsm.MoveIn, own)
	check(p.t, os.RemoveAll(p.dir))
	p.dir, p.index, p.now = own, old.index, old.now
}

func takesOverAsACopyWould(t *testing.T, path probeProgram) { takesOverFrom(t, path, path) }

func TestSQLTakeoverBetweenLanguages_long_python(t *testing.T) {
	takesOverFrom(t, probeProgram(sqlInGo.probe(t)), probeProgram(sqlInPython.probe(t)))
}

func TestSQLTakeoverBetweenLanguages_long_typescript(t *testing.T) {
	findNodeForSQL(t)
	takesOverFrom(t, probeProgram(sqlInGo.probe(t)), probeProgram(sqlInTypeScript.probe(t)))
}

// takesOverFrom passes one file through a row of versions, which the two programs run in turn. A snapshot has the size.
func takesOverFrom(t *testing.T, programs ...probeProgram) {
	steps := all{heirloom}
	old := programs[0].start(t, steps)
	for i, added := range []all{
		{},
		{`alter table child add a text default 'déjà'; alter table child add b as (1); alter table child add c; alter table empty add d default 'x'`,
			`alter table "odd NAME" add "drop" default x'0102'; alter table log rename what to "to"; create index by_note on child (note)`},
		{`update "Odd name" set v = 'the trigger writes too'`},
		{"alter table child drop c; alter table child /* not new */ DROP a; alter table child add a text default 'other'; alter table child add c"},
		{"alter table log rename to x; alter table empty rename\nto log; alter table x rename to empty", all{"create table if not exists t (id)"}},
		{`drop table log; create table log (other); alter table child add owner references t`},
	} {
		steps = append(steps, added...)
		program := programs[(i+1)%len(programs)]
		next, copied := program.start(t, steps), program.start(t, steps)
		old.offerTo(next)
		before, kept := old.rows(), old.capture(t.Context())
		check(t, copied.restore(old.pages()))
		if migrated := next.mustTakeOver(fsm.PrepareTakeOver, old.dir); migrated != (len(added) > 0) {
			t.Errorf("%q: migrated is %v", added, migrated)
		}
		same(t, "the old version's state before the commit", old.rows(), before)
		next.inherit(old)
		same(t, fmt.Sprintf("after %q", added), next.rows(), copied.rows())
		if got, want := next.opened.Size(), copied.opened.Size(); got != want {
			t.Errorf("after %q the size is %d, and not %d", added, got, want)
		}
		next.run("", fmt.Sprintf("insert into t values (%d, null)", -i))
		next.ask("1", fmt.Sprintf("select count(*) from t where id = %d", -i))
		same(t, "the old version's capture", old.write(kept), before)
		want := next.rows()
		check(t, old.Close())
		check(t, copied.Close())
		if next.kill(); string(next.opened.Host) != fmt.Sprint(next.index) {
			t.Errorf("the mark is %q", next.opened.Host)
		}
		same(t, "after a crash", next.rows(), want)
		old = next
	}
	old.tick(strings.Repeat("<fired:…>", 18), 2*time.Second)
}

func abortsATakeover(t *testing.T, path probeProgram) {
	old := path.start(t, all{heirloom})
	for _, c := range []struct{ step, invariant, want string }{
		{step: "delete from t", want: "foreign key of child"},
		{step: "alter table log add owner default 7 references t", want: "foreign key of log"},
		{step: "create table u (id integer primary key); drop table t; alter table u rename to t", want: "foreign key of child"},
		{step: "update child set note = 1; update t set v = 'bad'", want: "migration 3 has failed…CHECK"},
		{step: "update t set v = null", invariant: "update t set v = null", want: "not allowed"},
		{step: "insert into empty values ('{')", invariant: "select json(v) from empty", want: "malformed JSON"},
		{step: "drop table child", invariant: "select 1"},
	} {
		next := path.start(t, all{heirloom, c.step}, "PROBE_INVARIANT="+toJSON(all{c.invariant}))
		old.offerTo(next)
		before := old.rows()
		_, err := next.takeOver(fsm.PrepareTakeOver, old.dir)
		if err == nil {
			err = next.opened.Invariant(t.Context(), fsm.Step{})
		}
		if c.want == "" {
			check(t, err)
			check(t, next.cmd.Process.Kill())
		} else {
			failsWith(t, err, c.want)
		}
		_ = next.Close()
		old.mustTakeOver(fsm.KeepFiles, "")
		same(t, "after "+c.step, old.rows(), before)
	}

	// It checkpoints again.
	const rounds, megabytes = 8, 5
	old.run("", "insert into empty values (1)")
	for i := range rounds {
		old.run("", fmt.Sprintf("update empty set v = printf('%%.%dc', '%d')", megabytes<<20, i))
	}
	files, _ := filepath.Glob(filepath.Join(old.dir, "state-*.db"))
	for info, err := os.Stat(files[0]); info.Size() < megabytes<<20; info, err = os.Stat(files[0]) {
		if check(t, err); old.index > 10_000 {
			t.Fatal("nothing is copied from the WAL")
		}
		old.run("1", "select 1")
	}
	want := old.rows()
	old.kill()
	same(t, "after a crash", old.rows(), want)
}

func takesOverWithoutReading(t *testing.T, path probeProgram) {
	const tableBytes = 20 << 20
	steps := all{heirloom, `alter table child add above integer references child on delete cascade; create index under on child (above);
		create trigger history before update on child begin insert into log values (old.id); end;
		create trigger stamp after update of above on child begin update child set note = 'moved' where id = new.id; end`}
	old := path.start(t, steps)
	old.run("", "insert into t values (1, 1)", numbers(tableBytes/1000)+"insert into child (parent, note) select 1, printf('%.1000c', 'x') from n")
	next := path.start(t, append(slices.Clone(steps), "alter table child add n default 7; create table u (id references t); insert into log values (1)"))
	read := func() (bytes int) {
		counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", next.cmd.Process.Pid))
		if err != nil {
			t.Skip("this system does not count what a process reads:", err)
		}
		_, err = fmt.Sscanf(string(counters), "rchar: %d", &bytes)
		check(t, err)
		return bytes
	}
	atStart := read()
	old.offerTo(next)
	surveyed := read()
	next.mustTakeOver(fsm.PrepareTakeOver, old.dir)
	next.inherit(old)
	if inPause := read() - surveyed; surveyed-atStart < tableBytes || inPause > tableBytes/10 {
		t.Errorf("it has read %d bytes before the pause, and %d in it", surveyed-atStart, inPause)
	}
}
