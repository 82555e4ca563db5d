//go:build unix

package pluginsuite

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/promises"
	"github.com/diarchy/diarchy/plugins"
)

func TestTimersAreProgress_python(t *testing.T) {
	checkProgress(t, inPython.packed(t, "../python/tests/brittle"), nil, "slow timers", "endless timer")
}

func TestTimersAreProgress_typescript(t *testing.T) {
	checkProgress(t, inTypeScript.packed(t, "../typescript/test/brittle"), nil, "slow timers", "endless timer")
}

func tellsOfProgress(t *testing.T, path probeProgram) {
	slow := all{do{"timers": slowTimers, "from": 0, "at": 1, "then": all{do{"pause": 50}}}}
	endless := all{do{"timer": "t", "after": 0, "then": all{do{"again": 0}}}}
	checkProgress(t, string(path), probeEnv(nil), toJSON(slow), toJSON(endless))
}

// slowTimers take 50 ms each, and together longer than the deadline of checkProgress.
const slowTimers = 100

// checkProgress gets a command that sets slowTimers, and one that sets a timer which sets itself for ever.
func checkProgress(t *testing.T, path string, env []string, slow, endless string) {
	spec := plugins.Spec{Name: "m", Path: path, AllowUnpinned: true, Env: env, BatchDeadline: 3 * time.Second}
	host, err := plugins.New(plugins.Options{RunDir: shortDir(t), Specs: []plugins.Spec{spec}})
	check(t, err)
	t.Cleanup(func() { host.Close() })
	f, err := host.Factory("m")
	check(t, err)
	m, _ := open(t, f)
	twice := func(first uint64, command string) (fired int, err error) { // the timers fire before the second command
		b := fsm.Batch{Time: probeEpoch, Host: []byte("mark")}
		for i := range uint64(2) {
			b.Entries = append(b.Entries, fsm.Entry{Index: first + i, Time: probeEpoch, Data: []byte(command)})
			command = "[]"
		}
		err = m.Apply(fsm.WithProgress(t.Context(), func(n int) { fired += n }), b, make([]fsm.Result, 2))
		return fired, err
	}
	if fired, err := twice(1, slow); err != nil || fired < slowTimers-2 || fired > slowTimers {
		t.Fatalf("the host has heard of %d timers: %v", fired, err)
	}
	if fired, err := twice(3, endless); !errors.Is(err, fsm.ErrHung) || fired > 1 {
		t.Errorf("the host has heard of %d endless timers: %v", fired, err)
	}
}

// nothing is an action that says nothing.
const nothing = "select 1 where 0"

func lateTimer(key string, after int, then ...any) do {
	return do{"timer": key, "after": after, "late": true, "then": append(all{do{"emit": "fired"}}, then...)}
}

func ordinaryTimer(key string, after int, then ...any) do {
	timer := lateTimer(key, after, then...)
	timer["late"] = false
	return timer
}

// lateTick lets time pass, and asks for so many late timers.
func (p *probe) lateTick(want string, after time.Duration, count int) {
	p.t.Helper()
	p.late.Fire = count
	p.tick(want, after)
	p.late.Fire = 0
}

func firesLateTimers(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	if p.late.Wait = true; !p.opened.Capabilities.LateTimers {
		t.Errorf("the capabilities are %+v", p.opened.Capabilities)
	}
	p.run("", lateTimer("c", 1), lateTimer("b", 2), lateTimer("a", 2), lateTimer("d", 3), lateTimer("e", 3), lateTimer("far", 1000),
		ordinaryTimer("x", 4), ordinaryTimer("y", 15))
	p.now += int64(10 * time.Millisecond)
	p.run("7<fired:x>", "select count(*) from diarchy_timers")
	p.tick("", 1)
	p.tick("", 1, fsm.Notice{Kind: fsm.CallerEnded, Caller: 9})
	if p.due != probeEpoch+int64(time.Millisecond) {
		t.Errorf("the machine is due at %d, and not at its first late timer", p.due)
	}
	p.lateTick("<fired:y><fired:c><fired:a>", 10*time.Millisecond, 2)
	p.kill()
	p.run("1", do{"cancel": "d"})
	check(t, p.restore(p.rows()))
	p.run("", nothing)
	p.lateTick("<fired:b><fired:e>", 0, 100)

	// A timer is of the kind that it was last set as.
	p.run("", lateTimer("f", 0), ordinaryTimer("f", 0), ordinaryTimer("g", 0), lateTimer("g", 0))
	p.run("<fired:f>", nothing)
	p.lateTick("<fired:g>", 0, 1)

	// One that fails counts, and stays late. What a late timer sets for now does not wait.
	p.run("", lateTimer("bad", 0, "insert into t values (1, 1)"), lateTimer("good", 0, ordinaryTimer("next", 0)),
		"insert into t values (1, 1)")
	p.lateTick("", 0, 1)
	p.lateTick("<fired:good><fired:next>", 0, 1)
	p.now += int64(time.Second)
	p.run("", "delete from t")
	p.run("", nothing)

	// An earlier host, or a group at a lower level.
	p.late = fsm.Late{}
	p.run("<fired:far><fired:bad>", nothing)
}

func keepsTablesWithLateTimers(t *testing.T, path probeProgram) {
	const index = `"CREATE INDEX diarchy_timers_punctual on diarchy_timers (at, key) where substr(value, 1, 1) <> ' '"`
	p, cut := path.start(t, nil), path.start(t, nil)
	p.late.Wait, cut.late.Wait = true, true
	empty := p.rows()
	p.run("error: no", lateTimer("a", 1), do{"refuse": "no"})
	same(t, "after a command without effect", p.rows(), empty)

	commands := []all{
		{lateTimer("a", 1), "insert into t values (1, 1), (2, 2)"},
		{do{"first": "select id from t order by id"}, do{"try": all{do{"nested": all{throw}}}}, lateTimer("b", 1), do{"cancel": "a"}},
	}
	var entries []fsm.Entry
	for i, want := range []string{"", "1 caught 1"} {
		cut.run(want, commands[i]...)
		entries = append(entries, p.entry(commands[i]...))
	}
	_, err := p.batch(fsm.Batch{Entries: entries})
	check(t, err)
	rows := p.rows()
	same(t, "with another cut of batches", cut.rows(), rows)
	if !strings.Contains(rows, index) || strings.Count(rows, "CREATE ") != strings.Count(empty, "CREATE ")+1 {
		t.Errorf("the schema must gain the index, and nothing else:\n%s", rows)
	}
	p.ask("b| [", "select key, substr(value, 1, 2) from diarchy_timers") // where a library without late timers finds it

	importing := path.start(t, nil, "PROBE_IMPORTS=1")
	check(t, importing.restore(toJSON(all{do{"timers": 1, "from": 0, "at": 1, "then": all{}}})))
	if rows := importing.rows(); !strings.Contains(rows, index) {
		t.Errorf("after an import, the index is missing:\n%s", rows)
	}
}

func TestReleasedSQLKeepsLateTimers_python(t *testing.T) {
	sqlInPython.releasedKeepsLateTimers(t, packReleasedPython, "../python/tests/probe")
}

func TestReleasedSQLKeepsLateTimers_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlInTypeScript.releasedKeepsLateTimers(t, packReleasedTypeScript, "../typescript/test/probe")
}

// releasedKeepsLateTimers gives a state with a late timer to a probe that has the newest release's package.
func (l sqlLanguage) releasedKeepsLateTimers(t *testing.T, pack packer, project string) {
	t.Parallel()
	today := probeProgram(l.probe(t)).start(t, nil)
	today.late.Wait = true
	today.run("", lateTimer("a", 0))
	promises.WithPackages(t, true, func(t *testing.T, root string) {
		path := filepath.Join(t.TempDir(), "plugin")
		pack(t, root, project, path)
		for _, state := range []string{today.rows(), today.pages()} {
			released := probeProgram(path).start(t, nil)
			check(t, released.restore(state))
			released.run("<fired:a>", nothing)
		}
	})
}

func countsFailingTimers(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	failing := func(count int64, newest string) {
		t.Helper()
		if got := p.opened.FailingTimers(); got.Count != count || !matches(got.Newest, newest) {
			t.Errorf("got %+v; want %d and %q", got, count, newest)
		}
	}
	p.run("", "insert into t values (1, 1)", ordinaryTimer("fine", 100_000), ordinaryTimer("z", 0, "select missing from t"))
	for i := range 3 {
		p.run("", ordinaryTimer(fmt.Sprint(i), 1, "insert into t values (1, 1)"))
	}
	failing(1, "the timer …z…no such column: missing…")
	p.tick("", time.Millisecond)
	p.tick("", time.Second)
	failing(4, "the timer …2…UNIQUE…")
	p.run("error: no", do{"cancel": "z"}, do{"refuse": "no"})
	failing(4, "…")
	p.run("1", do{"cancel": "z"}, ordinaryTimer("0", 100_000))
	failing(2, "…")
	p.kill()
	p.run("", nothing)
	failing(2, "")
	check(t, p.restore(p.rows()))
	p.run("", "delete from t")
	failing(2, "")
	p.tick("<fired:1>", 2*time.Second)
	failing(1, "the timer …2…UNIQUE…")
	p.run("1", do{"cancel": "2"})
	failing(0, "…")
}

func makesNewIDs(t *testing.T, path probeProgram) {
	p, id, emit := path.start(t, nil), do{"id": true}, do{"emit": "id"}
	p.late.Wait = true
	g := fsm.NewGenerator(fsm.Entry{Index: p.index, Time: p.now})
	p.run(g.NewID()+" "+g.NewID(), id, id, lateTimer("a", 0, id, emit), lateTimer("é", 0, id, emit),
		"insert into on_notice values ('"+toJSON(all{id, emit})+"')")
	for _, key := range []string{"a", "é"} { // in two ticks with one time
		g = fsm.NewGenerator(fsm.Entry{Time: p.now})
		g.EnterTimer(key, p.now)
		p.lateTick(fmt.Sprintf("<fired:%s><id:%[1]s %s>", key, g.NewID()), 0, 1)
	}
	g = fsm.NewGenerator(fsm.Entry{Time: p.now + 1})
	ended := fsm.Notice{Kind: fsm.CallerEnded, Caller: 9}
	p.tick(fmt.Sprintf("<id:%s><id:%s>", g.NewID(), g.NewID()), 1, ended, ended)
}

func drawsFromTheSeed(t *testing.T, path probeProgram) {
	p, id, draw := path.start(t, nil), do{"id": true}, do{"draw": true}
	if p.seed = (fsm.Seed{0: 1, 31: 2}); !p.opened.Capabilities.Seeded {
		t.Fatal("it takes no seed")
	}
	g := p.seed.Generator(fsm.Entry{Index: p.index, Time: p.now})
	fraction := func() uint64 { return uint64(g.Random().Float64() * (1 << 53)) }
	blob := func(size int) (b []byte) {
		for len(b) < size {
			b = binary.LittleEndian.AppendUint64(b, g.Random().Uint64())
		}
		return b[:size]
	}
	want := fmt.Sprintf("%s %d %d %X %d", g.NewID(), fraction(), int64(g.Random().Uint64()-1<<63), blob(1201), fraction())
	p.run(want, id, draw, "select random()", "select hex(randomblob(1201))", draw, do{"timer": "a", "after": 1, "then": all{id, draw, do{"emit": "id"}}})
	g = p.seed.Generator(fsm.Entry{Time: p.now + int64(time.Millisecond)})
	g.EnterTimer("a", p.now+int64(time.Millisecond))
	p.tick(fmt.Sprintf("<id:a %s %d>", g.NewID(), fraction()), time.Millisecond)
}
