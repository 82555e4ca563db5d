//go:build unix

package pluginsuite

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/exception"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
)

// A probeProgram is the path of a machine named "probe", which does what a test sends.
//
// A command or query is a JSON array of actions. Some actions say words, and the answer is all words with spaces between
// them, as plain bytes. These are the actions:
//
//	"SQL"                                   runs it, and says each row: its integers and texts with "|" between them, null as ""
//	{"first":"SQL"}                         says the first row, and leaves the rest unread and its cursor open
//	{"try":[…]}                             runs actions, and says "caught" instead of any error
//	{"nested":[…]}                          runs actions in the language's nested transaction
//	{"timer":KEY,"after":MS,"then":[…]}     sets a timer whose value is the actions; with "at", for a Unix time in ms
//	{"timer":…,"late":true}                 the same with "after", for a timer that can be late
//	{"timers":N,"from":K,"at":MS,"then":…}  sets N late timers, whose keys count from K
//	{"again":MS}                            in a timer: sets it again, with this action alone
//	{"pause":MS}                            takes that long
//	{"cancel":KEY}                          cancels a timer, and says 1 if it was set, or else 0
//	{"wait":QUEUE}                          ends the command, which waits
//	{"count":QUEUE}                         says how many wait
//	{"pop":QUEUE}                           pops a call, and says its index
//	{"answer":QUEUE,"with":TEXT}            pops a call, and answers it with the plain bytes
//	{"add":QUEUE,"call":N,"caller":N}       puts a call into a queue
//	{"id":true}                             says a new id
//	{"draw":true}                           says the next random fraction, times 2^53
//	{"emit":TOPIC}                          emits the words so far
//	{"refuse":TEXT}                         refuses
//	{"throw":"error"}                       throws or panics, with a text that has "thrown" and differs between processes
//	{"throw":"stack"}                       overflows the stack
//	{"errno":N}                             throws an error that wraps one of the system; with 0, one of that type without a number
//	{"refuse":TEXT,"because":[…]}           runs actions, catches their error, and refuses with that behind the refusal
//
// A timer says its key, and runs its actions. For each row of the table on_notice, a notice says the indexes of the calls that it
// has withdrawn, and runs the row's actions.
//
// PROBE_MIGRATIONS is a JSON array of steps: a string is SQL, and an array is a function that runs these statements. PROBE_VERSION
// is the version, or else that is "1". With PROBE_IMPORTS, the probe takes the snapshot of a machine in memory for actions.
// PROBE_INVARIANT has the actions of an invariant, which is broken if one of them fails.
type probeProgram string

// do is an action that is not SQL, and all is a list of actions or of migrations.
type (
	do  = map[string]any
	all = []any
)

const (
	probeEpoch = 1_700_000_000 * int64(time.Second) // 2023-11-14 22:13:20
	// probeTables is the first step of every probe's migrations.
	probeTables = "create table on_notice (actions text); create table t (id integer primary key, v unique check (v is not 'bad'))"
	// thrown is in what the sender of a command gets after an ordinary exception.
	thrown = "error: the command has failed and had no effect: …; the node's log has the details"
)

// hiddenSuffix follows probe.logFile in the name of the log that a node would write.
const hiddenSuffix = ".node"

var throw = do{"throw": "error"}

// A probe is a process of a probeProgram, with the test as its host.
type probe struct {
	fsm.Machine
	t       testing.TB
	factory fsm.Factory
	dir     string
	logFile string
	cmd     *exec.Cmd
	opened  fsm.Opened
	// beforeReader, if set, can delay or fail the start of each reader.
	beforeReader func() error
	// These are for the next entry.
	index, caller uint64
	now, quota    int64
	late          fsm.Late
	seed          fsm.Seed
	// due is from the last batch.
	due int64
}

func toJSON(value any) string {
	text, _ := json.Marshal(value) // the tests have only what JSON has
	return string(text)
}

func probeEnv(migrations all, more ...string) []string {
	return append(more, "PROBE_MIGRATIONS="+toJSON(append(all{probeTables}, migrations...)))
}

// start opens a probe in a new directory. Its migrations follow probeTables.
func (path probeProgram) start(t *testing.T, migrations all, env ...string) *probe {
	t.Helper()
	p := path.prepare(t, t.TempDir(), migrations, env...)
	check(t, p.open())
	return p
}

// prepare makes a probe whose queries wait for their reader, however busy the computer is.
func (path probeProgram) prepare(t testing.TB, dir string, migrations all, env ...string) *probe {
	return path.prepareWith(t, time.Hour, dir, migrations, env...)
}

func (path probeProgram) prepareWith(t testing.TB, startTimeout time.Duration, dir string, migrations all, env ...string) *probe {
	p := &probe{t: t, dir: dir, index: 1, caller: 1, now: probeEpoch}
	spec := plugins.Spec{Name: "m", Path: string(path), AllowUnpinned: true, Env: probeEnv(migrations, env...)}
	spec.Launch = func(cmd *exec.Cmd) error {
		// The later ones are its readers. The host repeats a start that has failed on a busy file.
		if p.cmd == nil || p.cmd.Process == nil {
			p.cmd = cmd
		} else if p.beforeReader != nil {
			if err := p.beforeReader(); err != nil {
				return err
			}
		}
		return cmd.Start()
	}
	p.logFile = filepath.Join(t.TempDir(), "log")
	log, err := os.Create(p.logFile)
	check(t, err)
	t.Cleanup(func() { log.Close() })
	hidden, err := os.Create(p.logFile + hiddenSuffix)
	check(t, err)
	t.Cleanup(func() { hidden.Close() })
	logger := slog.New(slog.NewMultiHandler(slog.NewTextHandler(log, nil), exception.Hide(slog.New(slog.NewTextHandler(hidden, nil))).Handler()))
	host, err := plugins.New(plugins.Options{RunDir: shortDir(t), Specs: []plugins.Spec{spec}, Logger: logger, StartTimeout: startTimeout})
	check(t, err)
	t.Cleanup(func() { host.Close() })
	p.factory, err = host.Factory("m")
	check(t, err)
	return p
}

func (p *probe) open() (err error) {
	p.cmd = nil
	if p.Machine, err = p.factory(p.t.Context()); err == nil {
		p.opened, err = p.Open(fsm.WithDir(p.t.Context(), p.dir))
	}
	return err
}

// kill ends the process without warning, and opens its directory again.
func (p *probe) kill() {
	p.t.Helper()
	_ = p.cmd.Process.Kill() // it may have ended
	_ = p.Close()
	check(p.t, p.open())
}

func (p *probe) entry(actions ...any) fsm.Entry {
	p.index++
	return fsm.Entry{Index: p.index - 1, Time: p.now, Data: []byte(toJSON(actions)), Quota: p.quota, Caller: fsm.Caller{ID: p.caller}}
}

// batch returns each result as text. Its mark is the next index.
func (p *probe) batch(b fsm.Batch) ([]string, error) {
	b.Time, b.Host, b.Late, b.Seed = p.now, fmt.Append(nil, p.index), p.late, p.seed
	results := make([]fsm.Result, max(1, len(b.Entries)))
	if err := p.Apply(p.t.Context(), b, results); err != nil {
		return nil, err
	}
	var texts []string
	for _, r := range results {
		text := string(r.Value)
		if r.Err == fsm.Later {
			text += "later"
		} else if r.Err != "" {
			text += "error: " + r.Err
		}
		for _, o := range r.Out {
			if o.Call != 0 {
				o.Topic = fmt.Sprint("call ", o.Call)
			}
			text += fmt.Sprintf("<%s:%s%s>", o.Topic, o.Data, o.Err)
		}
		texts, p.due = append(texts, text), r.Due
	}
	return texts, nil
}

// matches lets "…" in want stand for any text.
func matches(got, want string) bool {
	before, after, open := strings.Cut(want, "…")
	got, ok := strings.CutPrefix(got, before)
	for i := 0; ok && open && i <= len(got); i++ {
		if matches(got[i:], after) {
			return true
		}
	}
	return ok && !open && got == ""
}

func (p *probe) expect(want string, b fsm.Batch, what any) string {
	p.t.Helper()
	got, err := p.batch(b)
	if err != nil {
		p.t.Fatalf("%.300s: %v", toJSON(what), err)
	}
	if !matches(got[0], want) {
		p.t.Errorf("%.300s\n got: %.300s\nwant: %s", toJSON(what), got[0], want)
	}
	return got[0]
}

// run executes one command, and checks its result with the outputs: "VALUE<TOPIC:DATA><call INDEX:DATA>".
func (p *probe) run(want string, actions ...any) string {
	p.t.Helper()
	return p.expect(want, fsm.Batch{Entries: []fsm.Entry{p.entry(actions...)}}, actions)
}

// tick lets time pass, and checks the outputs.
func (p *probe) tick(want string, after time.Duration, notices ...fsm.Notice) {
	p.t.Helper()
	p.now += int64(after)
	p.expect(want, fsm.Batch{Notices: notices}, notices)
}

// ask checks the answer to a query.
func (p *probe) ask(want string, actions ...any) {
	p.t.Helper()
	got, err := p.Query(p.t.Context(), fsm.Query{Data: []byte(toJSON(actions)), Index: p.index - 1, Time: p.now})
	if err != nil {
		got = fmt.Append(nil, "error: ", err)
	}
	if !matches(string(got), want) {
		p.t.Errorf("the query %.300s\n got: %.300s\nwant: %s", toJSON(actions), got, want)
	}
}

func (p *probe) capture(ctx context.Context) fsm.Snapshot {
	p.t.Helper()
	s, err := p.Snapshot(ctx)
	check(p.t, err)
	return s
}

func (p *probe) write(s fsm.Snapshot) string {
	p.t.Helper()
	defer s.Release()
	var out strings.Builder
	_, err := s.WriteTo(&out)
	check(p.t, err)
	return out.String()
}

func (p *probe) rows() string  { return p.write(p.capture(p.t.Context())) }
func (p *probe) pages() string { return p.write(p.capture(fsm.WithPages(p.t.Context()))) }

// restore gives the state the mark "restored".
func (p *probe) restore(snapshot string) error { return p.restoreFrom(strings.NewReader(snapshot)) }

func (p *probe) restoreFrom(r io.Reader) error {
	return p.Restore(p.t.Context(), fsm.SnapshotInfo{Name: "probe", Version: "0", Size: -1, Host: []byte("restored")}, r)
}

// same names the first line in which two snapshots differ.
func same(t *testing.T, what, got, want string) {
	t.Helper()
	gotLines, wantLines := strings.SplitAfter(got+"\x00", "\n"), strings.SplitAfter(want+"\x00", "\n")
	for i := range min(len(gotLines), len(wantLines)) {
		if gotLines[i] != wantLines[i] {
			t.Errorf("%s: line %d is\n%.300q, and not\n%.300q", what, i+1, gotLines[i], wantLines[i])
			return
		}
	}
}

func failsWith(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !matches(err.Error(), "…"+want+"…") {
		t.Errorf("got the error %v; want %q", err, want)
	}
}

// numbers is the start of a statement that has the table n, with i from 1 to count.
func numbers(count int) string {
	return fmt.Sprintf("with recursive n(i) as (select 1 union all select i + 1 from n where i < %d) ", count)
}

func hidesExceptions(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	var newest atomic.Value
	p.Machine.(interface{ OnOutput(func(string, bool)) }).OnOutput(func(text string, crash bool) {
		if crash {
			newest.Store(exception.Text(text))
		}
	})
	for text, action := range map[string]any{"card4111": "select card4111", "thrown": throw} {
		p.run(thrown, action)
		eventually.True(t, "the status has the text", func() bool { return strings.Contains(fmt.Sprint(newest.Load()), text) })
	}
	log, err := os.ReadFile(p.logFile + hiddenSuffix)
	check(t, err)
	rest := strings.ReplaceAll(string(log), "the state machine has thrown", "")
	if strings.Contains(rest, "card4111") || strings.Contains(rest, "thrown") || !regexp.MustCompile(`stack=.*(\.go:|\.py|\.[cm]?[jt]s:)`).MatchString(rest) {
		t.Errorf("expected a stack, and no text:\n%s", log)
	}
}
